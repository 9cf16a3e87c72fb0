'use strict';
// Everything works without this script. It refreshes numbers, shows local times, and adds keys.

const number = new Intl.NumberFormat('en');
// Sweden writes times as ISO 8601 does.
const local = new Intl.DateTimeFormat('sv', { dateStyle: 'short', timeStyle: 'medium' });

// Times come in UTC. Shows them in the time zone of the browser, with its offset.
for (const time of document.querySelectorAll('time')) {
  const date = new Date(time.dateTime);
  const minutes = -date.getTimezoneOffset();
  const part = (n) => String(Math.trunc(Math.abs(n))).padStart(2, '0');
  const offset = `${minutes < 0 ? '-' : '+'}${part(minutes / 60)}:${part(minutes % 60)}`;
  time.title = time.textContent;
  time.textContent = `${local.format(date)} ${offset}`;
}

// Polls the counts: every 2 seconds, every 15 if the page was not touched for a minute, never in a hidden tab.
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

async function poll() {
  if (!document.hidden) {
    try {
      const answer = await fetch('?', { headers: { accept: 'application/json' } });
      if (answer.ok) show(await answer.json());
      else say(`The dashboard answers with status ${answer.status}.`);
    } catch {
      say('The dashboard does not answer.');
    }
  }
  setTimeout(poll, Date.now() - touched < 60000 ? 2000 : 15000);
}
if (counts.length) setTimeout(poll, 2000);

// Continues an action on many jobs until it is done or stopped.
const next = document.querySelector('form[data-next]');
if (next) {
  const timer = setTimeout(() => next.submit(), 300);
  document.getElementById('stop').addEventListener('click', () => clearTimeout(timer));
}

// Keys: / searches, j and k choose a row, Enter opens it, x marks it, r runs it again. None deletes.
const rows = [...document.querySelectorAll('tr[data-row]')];
let chosen = -1;

addEventListener('keydown', (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.matches('input, textarea')) return;
  const row = rows[chosen];
  const keys = {
    '/': () => document.querySelector('input[type=search]')?.focus(),
    j: () => choose(chosen + 1),
    k: () => choose(chosen - 1),
    Enter: () => !event.target.matches('a, button') && row?.querySelector('a')?.click(),
    x: () => row?.querySelector('input[type=checkbox]')?.click(),
    r: () => row?.querySelector('button[name=retry], button[value=retry-all]')?.click(),
  };
  if (Object.hasOwn(keys, event.key)) {
    if (event.key === '/') event.preventDefault();
    keys[event.key]();
  }
});

function choose(index) {
  if (!rows[index]) return;
  rows[chosen]?.classList.remove('chosen');
  chosen = index;
  rows[chosen].classList.add('chosen');
  rows[chosen].scrollIntoView({ block: 'nearest' });
}
