import type { ReactNode } from 'react';

import './style.css';

export const metadata = { title: 'Box office' };

export default function Layout({ children }: { children: ReactNode }): ReactNode {
  return (
    <html lang="en">
      <body>
        <h1>Box office</h1>
        <main>{children}</main>
      </body>
    </html>
  );
}
