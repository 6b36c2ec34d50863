import { book, overview } from '@/lib/box-office';

const HTTP_STATUS = { booked: 201, invalid: 400, refused: 409, retry: 503 };

export async function GET(request: Request): Promise<Response> {
  return Response.json(await overview(request.signal));
}

export async function POST(request: Request): Promise<Response> {
  const order = await request.json().catch(() => undefined);
  if (!order) return Response.json({ status: 'invalid', message: 'Send the order as a JSON object.' }, { status: 400 });
  const outcome = await book(order, request.signal);
  return Response.json(outcome, { status: HTTP_STATUS[outcome.status] });
}
