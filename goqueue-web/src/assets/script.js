'use strict';
// Everything works without this script. It refreshes numbers, shows local times, and adds keys.

const number = new Intl.NumberFormat('en');
// Sweden writes times as ISO 8601 does.
const local = new Intl.DateTimeFormat('sv', { dateStyle: 'short', timeStyle: 'medium' });

// Times come in UTC. Shows them in the time zone of the browser, with its offset.
function localize(root) {
  for (const time of root.querySelectorAll('time')) {
    const date = new Date(time.dateTime);
    const minutes = -date.getTimezoneOffset();
    const part = (n) => String(Math.trunc(Math.abs(n))).padStart(2, '0');
    const offset = `${minutes < 0 ? '-' : '+'}${part(minutes / 60)}:${part(minutes % 60)}`;
    time.title = time.textContent;
    time.textContent = time.dataset.format === 'clock'
      ? `${part(date.getHours())}:${part(date.getMinutes())}`
      : `${local.format(date)} ${offset}`;
  }
}
localize(document);

// Polls: every 2 seconds, every 15 if the page was not touched for a minute, never in a hidden tab.
let touched = Date.now();
for (const event of ['pointermove', 'keydown', 'scroll']) {
  addEventListener(event, () => { touched = Date.now(); }, { passive: true });
}

const notice = document.getElementById('notice');
const counts = [...document.querySelectorAll('[data-count]')];

function show(stats) {
  const queues = new Map(stats.queues.map((queue) => [queue.queue, queue]));
  for (const element of counts) {
    const { queue, count } = element.dataset;
    const all = queue === undefined ? stats.queues : [queues.get(queue)].filter(Boolean);
    if (all.length || queue === undefined) {
      const sign = all.some((one) => one.estimated?.includes(count)) ? '~' : '';
      element.textContent = sign + number.format(all.reduce((sum, one) => sum + one[count], 0));
    }
  }
  say(stats.error && `Counts are from ${local.format(new Date(stats.at))}: ${stats.error}`);
}

function say(problem) {
  notice.hidden = !problem;
  notice.textContent = problem || '';
  document.body.classList.toggle('stale', Boolean(problem));
}

// Replaces the elements with `data-live` by those of the same page as it is now, until they lose that attribute.
const live = () => document.querySelectorAll('[id][data-live]');

// Each copy of a form has another id, which is no reason to replace the one that a visitor is filling in.
const withoutFormIds = (element) => element.outerHTML.replace(/name="form" value="[^"]*"/g, '');

function refresh(text) {
  const page = new DOMParser().parseFromString(text, 'text/html');
  localize(page);
  for (const element of live()) {
    const fresh = page.getElementById(element.id);
    if (!fresh) delete element.dataset.live;
    else if (withoutFormIds(fresh) !== withoutFormIds(element)) element.replaceWith(fresh);
  }
  const problem = page.getElementById('notice');
  say(!problem.hidden && problem.textContent);
}

async function ask(link, accept, use) {
  try {
    const answer = await fetch(link, { headers: { accept } });
    if (answer.ok) use(await answer.text());
    else say(`The dashboard answers with status ${answer.status}.`);
  } catch {
    say('The dashboard does not answer.');
  }
}

// The problems on the first page cost more than its counts, so they are refreshed every 30 seconds.
let refreshed = Date.now();
const isDue = (element) => element.dataset.live !== 'slow' || Date.now() - refreshed >= 30000;

async function poll() {
  if (!document.hidden) {
    if (counts.length) await ask('?', 'application/json', (text) => show(JSON.parse(text)));
    if ([...live()].some(isDue)) {
      refreshed = Date.now();
      await ask(location.search || '?', 'text/html', refresh);
    }
  }
  setTimeout(poll, Date.now() - touched < 60000 ? 2000 : 15000);
}
if (counts.length || live().length) setTimeout(poll, 2000);

// Ignores the second click of a double click, which might reach another process than the first.
addEventListener('click', (event) => {
  if (event.detail > 1 && event.target.matches('form[method=post] button')) event.preventDefault();
});

// On a phone the tabs are one row, which scrolls.
for (const tab of document.querySelectorAll(':is(nav, .tabs) [aria-current]')) {
  tab.parentNode.scrollLeft = tab.offsetLeft - (innerWidth - tab.offsetWidth) / 2;
}

// Continues an action on many jobs, or a search without a match, until it is done or stopped.
const next = document.querySelector('[data-next]');
if (next) {
  const timer = setTimeout(() => (next.href ? location.replace(next.href) : next.submit()), 300);
  document.getElementById('stop').addEventListener('click', () => clearTimeout(timer));
}

// Keys: / searches, j and k choose a row, Enter opens it, x marks it, r runs it again or now. None deletes.
const rows = () => document.querySelectorAll('tr[data-row]');
let chosen = -1;

addEventListener('keydown', (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.matches('input, select, textarea')) return;
  const row = rows()[chosen];
  const keys = {
    '/': () => [...document.querySelectorAll('input[type=search]')].at(-1)?.focus(),
    j: () => choose(chosen + 1),
    k: () => choose(chosen - 1),
    Enter: () => !event.target.matches('a, button, summary') && row?.querySelector('a')?.click(),
    x: () => row?.querySelector('input[type=checkbox]')?.click(),
    r: () => row?.querySelector('button[name=retry], button[name=run-now], button[value=retry-all]')?.click(),
  };
  if (Object.hasOwn(keys, event.key)) {
    if (event.key === '/') event.preventDefault();
    keys[event.key]();
  }
});

function choose(index) {
  if (!rows()[index]) return;
  rows()[chosen]?.classList.remove('chosen');
  chosen = index;
  rows()[chosen].classList.add('chosen');
  rows()[chosen].scrollIntoView({ block: 'nearest' });
}
