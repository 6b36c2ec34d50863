// Measures the console in Chromium, in front of three nodes on this machine. Each run is a first visit, with an empty cache.
//   MESHSTORE_BINARY=../target/release/meshstore node scripts/speed.js [--records 1000000] [--runs 9]

import { parseArgs } from 'node:util';

import { Cluster, launch, open } from '../tests/support/browser.js';

const { values } = parseArgs({
  options: { records: { type: 'string', default: '1000000' }, runs: { type: 'string', default: '9' } },
});
const [records, runs] = [Number(values.records), Number(values.runs)];

/** A view counts as loaded once `selector` finds at least `least` elements that match `text`. */
const CLUSTER = { place: '#/cluster', selector: '.member-log', text: '^(\\D+[\\d,]+){4}$', least: 3 };
const DATA = { place: '#/data/state', selector: 'tbody tr', text: 'fill/', least: 1 };
const RED = { selector: '.member.silent', text: '', least: 1 };

/** Runs in the page. Sets `window.shown` to a promise of the Unix time, in ms, at which the view was loaded. */
function whenShown({ selector, text, least }) {
  const has = () => [...document.querySelectorAll(selector)].filter((one) => RegExp(text).test(one.textContent));
  window.shown = new Promise((resolve) => {
    const look = () => (has().length >= least ? resolve(Date.now()) : requestAnimationFrame(look));
    look();
  });
}

async function visit(browser, url, view) {
  const page = await open(browser, 'about:blank');
  await page.addInitScript(whenShown, view);
  await page.goto(`${url}/${view.place}`);
  await page.locator(view.selector).first().waitFor();
  return page;
}

/** Runs in the page. */
async function timings() {
  const shownMs = (await window.shown) - performance.timeOrigin;
  const [paint] = await new Promise((resolve) => {
    new PerformanceObserver((seen) => {
      const found = seen.getEntriesByName('first-contentful-paint');
      if (found.length > 0) resolve(found);
    }).observe({ type: 'paint', buffered: true });
  });
  const loaded = ['navigation', 'resource'].flatMap((type) => performance.getEntriesByType(type));
  const bytes = (entries) => entries.reduce((sum, { transferSize }) => sum + transferSize, 0);
  const [files, answers] = [false, true].map((isCall) =>
    loaded.filter((one) => (one.initiatorType === 'fetch') === isCall),
  );
  return { paintMs: paint.startTime, shownMs, fileBytes: bytes(files), answerBytes: bytes(answers) };
}

async function load(browser, url, view) {
  const page = await visit(browser, url, view);
  const measured = await page.evaluate(timings);
  await page.context().close();
  return measured;
}

/** Kills or freezes the leader, which served the page, and measures how long until the page shows it as down. */
async function untilRed(browser, cluster, how) {
  const leader = await cluster.leader();
  const page = await visit(browser, cluster.consoles[leader - 1], CLUSTER);
  await page.getByText('Healthy').waitFor({ timeout: 120_000 });
  await page.evaluate(whenShown, RED);
  // Add jitter, or the node would always stop at the same point in the page's polling cycle.
  await page.waitForTimeout(Math.random() * 1_000);
  const begunMs = Date.now();
  await cluster[how](leader);
  const redMs = await page.evaluate(() => window.shown);
  await page.context().close();
  if (how !== 'kill') await cluster.kill(leader);
  await cluster.restart(leader);
  return redMs - begunMs;
}

async function repeated(measure) {
  const results = [];
  for (let run = 0; run < runs; run += 1) results.push(await measure());
  return results;
}

function print(what, numbers, unit) {
  const sorted = numbers.toSorted((one, other) => one - other).map((number) => Math.round(number).toLocaleString('en'));
  const median = sorted[Math.floor(sorted.length / 2)];
  console.log(`${what.padEnd(40)}${median.padStart(8)} ${unit.padEnd(6)} (${sorted[0]} to ${sorted.at(-1)})`);
}

const cluster = await Cluster.start({ size: 3 });
let browser;
try {
  console.log((await cluster.command('bench', 'fill', '--records', String(records))).trim());
  browser = await launch();
  console.log(`medians of ${runs} runs:`);
  for (const [name, view] of Object.entries({ Cluster: CLUSTER, Data: DATA })) {
    const loads = await repeated(() => load(browser, cluster.consoles[0], view));
    const row = (what, figure, unit) =>
      print(
        `${name}: ${what}`,
        loads.map((one) => one[figure]),
        unit,
      );
    row('first contentful paint', 'paintMs', 'ms');
    row('data shown', 'shownMs', 'ms');
    row('files transferred', 'fileBytes', 'bytes');
    row('first answers of the node', 'answerBytes', 'bytes');
  }
  print('a killed leader is red', await repeated(() => untilRed(browser, cluster, 'kill')), 'ms');
  print('a frozen leader is red', await repeated(() => untilRed(browser, cluster, 'pause')), 'ms');
} finally {
  await browser?.close();
  await cluster.stop();
}
