'use client';

import type { ReactNode } from 'react';

export default function Closed(): ReactNode {
  return (
    <p role="alert">
      The box office cannot be reached right now. <a href="/">Try again</a>
    </p>
  );
}
