// The panel of one copy: its state, its restarts, its output, and what led here.
import { useLayoutEffect, useRef } from './lib/hooks.js';
import { get } from './server.js';
import { Action, Address, Icon, Line, Time, bytes, cpu, html, useAnswer } from './parts.js';
import { Output } from './output.js';

function Restarts({ minutes, eventsRead }) {
  if (!minutes) return html`<p class="quiet">${eventsRead ? 'None in the last hour.' : 'The events have not been read yet.'}</p>`;
  const most = Math.max(...minutes);
  const text = `${minutes.reduce((a, b) => a + b)} in the last hour, at most ${most} in a minute.`;
  return html`
    <p>${text}</p>
    <svg class="bars" viewBox="0 0 60 ${most}" preserveAspectRatio="none" aria-hidden="true">
      ${minutes.map((n, i) => n > 0 && html`<rect x=${i + 0.1} y=${most - n} width="0.8" height=${n} />`)}
    </svg>
    <p class="axis"><span>an hour ago</span><span>now</span></p>`;
}

function Why({ id, again }) {
  const { value, error } = useAnswer(`/why?${new URLSearchParams({ target: id })}`, again);
  if (!value?.length) return html`<p class="quiet">${error ?? (value ? 'No event of this copy is on record.' : 'Asking the hosts…')}</p>`;
  return html`<ol class="lines">${value.map((line) => html`<${Line} key=${line.id} line=${line} />`)}</ol>`;
}

async function prepareRollback(app) {
  const action = await get(`/rollback?${new URLSearchParams({ app })}`);
  if (!action) throw new Error(`${app} has no earlier version that proved good. "ganglion history ${app}" lists all versions.`);
  return action;
}

// actions returns what the panel offers: a restart, a stop or a start, and a rollback. Each keeps
// its place in the list, so that an open question stays when the state changes.
function actions(app, copy) {
  if (!app) return [null, null, null];
  const path = `/v1/apps/${encodeURIComponent(app.name)}`;
  const onApp = (label, question) => ({ label, question, path: `${path}/${label.toLowerCase()}` });
  const onCopy = (label) => ({ label, question: `${label} ${copy.id}?`, path: `${path}/${label.toLowerCase()}?copy=${copy.id.split('/')[1]}` });
  const rollback = { label: 'Roll back', prepare: () => prepareRollback(app.name) };

  // A copy of a stopped app starts only with the whole app, and a job is stopped only as a whole.
  if (app.state === 'stopped') return [null, !app.awaits_data && onApp('Start', `Start all of ${app.name}?`), rollback];
  if (app.kind === 'once' || app.kind === 'schedule') {
    return [onApp('Restart', `Run the job ${app.name} now?`), onApp('Stop', `Stop the job ${app.name}? It does not run until it is started.`), rollback];
  }
  if (!copy) return [null, null, null]; // it has probably failed, and its app is already rolled back
  if (!copy.host) return [null, null, rollback];
  return copy.stopped ? [null, onCopy('Start'), rollback] : [onCopy('Restart'), onCopy('Stop'), rollback];
}

const Facts = ({ app, copy }) => html`
  <dl>
    <div><dt>State</dt><dd><i class="mark ${copy.mark}"></i> ${copy.state}</dd></div>
    <div><dt>Host</dt><dd>${copy.host ?? '–'}</dd></div>
    <div><dt>Version</dt><dd class="mono">${copy.version}</dd></div>
    <div><dt>Started</dt><dd>${copy.since ? html`<${Time} at=${copy.since} />` : '–'}</dd></div>
    <div><dt>CPU</dt><dd>${cpu(copy.cpu)}</dd></div>
    <div><dt>Memory</dt><dd>${bytes(copy.memory)}</dd></div>
    <div class="wide"><dt>Address</dt><dd class="mono"><${Address} address=${copy.address} /></dd></div>
    ${copy.own_addr && html`<div class="wide"><dt>Own address</dt><dd class="mono">${copy.own_addr}</dd></div>`}
    ${app.service && html`<div class="wide"><dt>In the mesh</dt><dd class="mono">${app.service}</dd></div>`}
    ${copy.mirror && html`<div class="wide"><dt>Mirror</dt><dd>${copy.mirror}</dd></div>`}
    ${copy.backup && html`<div class="wide"><dt>Backup</dt><dd>${copy.backup}</dd></div>`}
  </dl>
  ${copy.why && html`<p>${copy.why}</p>`}`;

// Panel is a dialog that stays open until its parent removes it. It calls close at most once.
function Panel({ title, close, children }) {
  const dialog = useRef();
  const closing = useRef(false);
  const pressedOutside = useRef(false);
  useLayoutEffect(() => {
    const element = dialog.current;
    element.showModal();
    return () => { closing.current = true; element.close(); }; // closing it returns the focus
  }, []);
  const shut = (event) => {
    event.preventDefault();
    if (!closing.current) close();
    closing.current = true;
  };

  // A drag between the panel and the backdrop ends with a click on the dialog too.
  const pressed = (e) => { pressedOutside.current = e.target === dialog.current; };
  const released = (e) => { pressedOutside.current &&= e.target === dialog.current; };
  return html`
    <dialog ref=${dialog} aria-labelledby="copy-title" onCancel=${shut} onClose=${shut}
      onPointerDown=${pressed} onPointerUp=${released} onClick=${(e) => e.target === dialog.current && pressedOutside.current && shut(e)}>
      <div class="panel">
        <div class="title"><h2 id="copy-title">${title}</h2><button onClick=${shut}>Close</button></div>
        ${children}
      </div>
    </dialog>`;
}

// The panel of a copy that is gone still has its output, which says why a failed version was rolled back.
export function CopyPanel({ id, apps, stale, eventsRead, write, close }) {
  const app = apps.find((a) => id.startsWith(`${a.name}/`));
  const copy = app?.copies.find((c) => c.id === id);
  const offered = actions(app, copy);
  const absent = stale ? 'The state of this copy is not known.' : app?.state === 'stopped' ? `${app.name} is stopped.` : 'This copy does not exist any longer.';
  return html`
    <${Panel} title=${id} close=${close}>
      ${stale && html`<p role="status"><${Icon} level="warning" /> <b>Not live:</b> the copies are shown ${stale}.</p>`}
      ${copy ? html`<${Facts} app=${app} copy=${copy} />` : html`<p>${absent}</p>`}
      <div class="advice">${write ? offered.map((action, i) => html`<${Action} key=${i} action=${action} />`)
    : html`<span class="quiet">To restart, stop, start or roll back here, start the dashboard with <code>ganglion ui --write</code></span>`}</div>
      <${Output} key=${app?.created} id=${id} />
      ${copy && html`<h3>Restarts</h3><${Restarts} minutes=${copy.restarts} eventsRead=${eventsRead} />`}
      <h3>Why</h3><${Why} id=${id} again=${copy && [copy.state, copy.host, copy.since].join()} />
    <//>`;
}
