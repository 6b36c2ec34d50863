// Links to the parts of a page.

import type { JSX } from 'preact';
import { useLayoutEffect, useRef } from 'preact/hooks';

export interface Tab {
  title: string;
  href: string;
  isCurrent: boolean;
}

export function Tabs({ label, tabs }: { label: string; tabs: Tab[] }): JSX.Element {
  const nav = useRef<HTMLElement>(null);
  // On a phone the current tab may be off-screen, so scroll it into view.
  useLayoutEffect(() => {
    const tab = nav.current?.querySelector<HTMLElement>('[aria-current]');
    if (tab) nav.current?.scrollTo({ left: tab.offsetLeft - (nav.current.clientWidth - tab.clientWidth) / 2 });
  }, [tabs.findIndex(({ isCurrent }) => isCurrent)]);
  return (
    <nav ref={nav} class="tabs" aria-label={label}>
      {tabs.map(({ title, href, isCurrent }) => (
        <a key={title} href={href} aria-current={isCurrent ? 'page' : undefined}>
          {title}
        </a>
      ))}
    </nav>
  );
}
