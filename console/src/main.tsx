// The app shell of the console: the navigation, who is logged in, and the page that the URL names.

import './style.css';

import { render, type JSX } from 'preact';
import { useEffect, useErrorBoundary, useLayoutEffect, useState } from 'preact/hooks';

import { Badge, Notice } from './components/Notice';
import { Tabs } from './components/Tabs';
import { LogOut, Login } from './shell/Login';
import { currentNode, hasAccess, pollCurrentNode, type ConsoleNode } from './shell/nodes';
import { useObservable } from './shell/observable';
import { lacksQuorum, pollQuorum } from './shell/quorum';
import { currentRoute, hrefOf, type Route } from './shell/route';
import { finishProviderLogin } from './shell/session';

type View = (props: Route) => JSX.Element;

/** All pages are in one bundle. `import()` defers evaluating a page until it is opened, which speeds up startup. */
const PAGES = new Map<string, () => Promise<View>>([
  ['Cluster', async () => (await import('./pages/cluster')).ClusterPage],
  ['Mesh', async () => (await import('./pages/mesh')).MeshPage],
  ['Mailboxes', async () => (await import('./pages/mailboxes')).MailboxesPage],
  ['Data', async () => (await import('./pages/data')).DataPage],
  ['Registry', async () => (await import('./pages/registry')).RegistryPage],
  ['Audit', async () => (await import('./pages/audit')).AuditPage],
  ['Grants', async () => (await import('./pages/grants')).GrantsPage],
  ['Backups', async () => (await import('./pages/backups')).BackupsPage],
  ['Migrations', async () => (await import('./pages/migrations')).MigrationsPage],
]);

function Console(): JSX.Element {
  const node = useObservable(currentNode);
  const route = useObservable(currentRoute);
  const tabs = [...PAGES.keys()].map((title) => {
    return { title, href: hrefOf([title.toLowerCase()]), isCurrent: title.toLowerCase() === route.page };
  });
  const title = tabs.find(({ isCurrent }) => isCurrent)?.title ?? 'Not found';
  useEffect(() => {
    document.title = [title, node?.cluster, 'meshstore'].filter(Boolean).join(' · ');
  }, [title, node?.cluster]);
  const showsPages = node && hasAccess(node);
  return (
    <>
      <header class="top">
        <button class="skip" onClick={() => document.querySelector('main')?.focus()}>
          Skip to the content
        </button>
        <a class="brand" href="#/">
          meshstore
        </a>
        {showsPages && <Tabs label="Pages" tabs={tabs} />}
        {node && <Connection node={node} />}
      </header>
      <main tabIndex={-1}>
        {!node && (
          <p class="quiet loading" role="status">
            Waiting for the node…
          </p>
        )}
        {node && !node.isReachable && <UnreachableNotice node={node} />}
        {node?.isReachable && <QuorumNotice node={node} />}
        {node && (showsPages ? <Page key={title} title={title} route={route} /> : <Login node={node} />)}
      </main>
    </>
  );
}

function Connection({ node }: { node: ConsoleNode }): JSX.Element {
  return (
    <div class="row connection">
      {node.readOnly && <Badge>read-only</Badge>}
      <span class="quiet" role="status">
        {node.cluster}, through node {node.nodeId}
        {node.principal && (
          <>
            , as <a href={hrefOf(['grants', 'me'])}>{node.principal}</a>
          </>
        )}
      </span>
      {node.principal && <LogOut node={node} />}
    </div>
  );
}

function UnreachableNotice({ node: { alternative } }: { node: ConsoleNode }): JSX.Element {
  if (!alternative) {
    return (
      <Notice tone="bad" title="No node responds" command="meshstore status">
        What you see may be out of date. The page keeps trying.
      </Notice>
    );
  }
  return (
    <Notice tone="warning" title={`Node ${alternative.nodeId} is up, but does not accept this page`}>
      Either the node that served this page was removed from the cluster, or node {alternative.nodeId} is starting or
      stopping. <a href={`${alternative.url}/${location.hash}`}>Go on at node {alternative.nodeId}</a>.
    </Notice>
  );
}

function QuorumNotice({ node }: { node: ConsoleNode }): JSX.Element | null {
  if (!useObservable(lacksQuorum)) return null;
  return (
    <Notice tone="bad" title="No quorum: data can be neither read nor written" command="meshstore doctor">
      Node {node.nodeId} is not in touch with a majority of the nodes. An election ends by itself within seconds. If
      this lasts, start the nodes that are down, or check the network between them. What you see may be out of date.
    </Notice>
  );
}

function Page({ title, route }: { title: string; route: Route }): JSX.Element {
  const [error, reset] = useErrorBoundary((thrown) => reportError(thrown)) as [Error | undefined, () => void];
  useEffect(reset, [route]);
  const [PageView, setPageView] = useState<View>();
  useLayoutEffect(() => {
    void PAGES.get(title)?.().then((view) => setPageView(() => view));
  }, []);
  if (!PAGES.has(title)) return <h1>There is no page “{route.page}”</h1>;
  if (!PageView) return <p class="quiet loading">Loading…</p>;
  if (!error) return <PageView {...route} />;
  return (
    <Notice tone="bad" title="The console cannot show this page">
      {error.message}
    </Notice>
  );
}

const root = document.querySelector('#console');
root?.replaceChildren();
if (root) render(<Console />, root);
void finishProviderLogin().then(pollCurrentNode);
void pollQuorum();
