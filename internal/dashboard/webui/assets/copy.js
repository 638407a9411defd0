// The panel of one copy: its state, its restarts, its output, and what led here.
import { useEffect, useLayoutEffect, useRef, useState } from './lib/hooks.js';
import { follow } from './server.js';
import { Action, Address, Line, Time, bytes, cpu, html, useAnswer } from './parts.js';

const maxLines = 500;

function useVisible() {
  const [visible, setVisible] = useState(!document.hidden);
  useEffect(() => {
    const update = () => setVisible(!document.hidden);
    document.addEventListener('visibilitychange', update);
    return () => document.removeEventListener('visibilitychange', update);
  }, []);
  return visible;
}

// Output follows a copy only in a visible tab: a browser has six connections for all tabs.
function Output({ id }) {
  const [lines, setLines] = useState([]);
  const visible = useVisible();
  useEffect(() => {
    if (!visible) return undefined;
    const stop = new AbortController();
    const add = (more) => setLines((all) => [...all, ...more].slice(-maxLines));
    setLines([]);
    follow(`/output?${new URLSearchParams({ target: id })}`, stop.signal, (parts) => add(parts.flat()))
      .catch((error) => stop.signal.aborted || add([{ text: error.message, error: true }]));
    return () => stop.abort();
  }, [id, visible]);

  // The view follows new lines, unless the user has scrolled up.
  const box = useRef();
  const atEnd = useRef(true);
  useLayoutEffect(() => { if (atEnd.current) box.current.scrollTop = box.current.scrollHeight; }, [lines]);
  const scrolled = ({ target: t }) => { atEnd.current = t.scrollHeight - t.scrollTop - t.clientHeight < 20; };
  return html`
    <pre class="output" ref=${box} onScroll=${scrolled} role="group" aria-label="Output of ${id}" tabindex="0">
      ${lines.map((line) => (line.error ? `[${line.text}]` : line.text)).join('\n') || html`<span class="quiet">It has written nothing yet.</span>`}
    </pre>`;
}

function Restarts({ minutes }) {
  if (!minutes) return html`<p class="quiet">None in the last hour.</p>`;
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

function actions(app, copy) {
  const path = `/v1/apps/${encodeURIComponent(app.name)}`;
  const onCopy = (label) => ({ label, question: `${label} ${copy.id}?`, path: `${path}/${label.toLowerCase()}?copy=${copy.id.split('/')[1]}` });
  return [
    onCopy('Restart'),
    onCopy(copy.mark === 'stopped' ? 'Start' : 'Stop'),
    { label: 'Roll back', question: `Roll all of ${app.name} back to its last good version?`, path: `${path}/rollback` },
  ];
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

export function CopyPanel({ id, apps, write, close }) {
  const dialog = useRef();
  useLayoutEffect(() => dialog.current.showModal(), []);
  const app = apps.find((a) => id.startsWith(`${a.name}/`));
  const copy = app?.copies.find((c) => c.id === id);
  const shut = () => dialog.current.close();
  return html`
    <dialog ref=${dialog} aria-labelledby="copy-title" onClose=${close} onClick=${(e) => e.target === dialog.current && shut()}>
      <div class="panel">
        <div class="title"><h2 id="copy-title">${id}</h2><button onClick=${shut}>Close</button></div>
        ${copy ? html`
          <${Facts} app=${app} copy=${copy} />
          <div class="advice">${write ? actions(app, copy).map((action, i) => html`<${Action} key=${i} action=${action} />`)
    : html`<span class="quiet">To restart, stop or roll back here, start the dashboard with <code>ganglion ui --write</code></span>`}</div>
          <h3>Output</h3><${Output} id=${id} />
          <h3>Restarts</h3><${Restarts} minutes=${copy.restarts} />` : html`<p>This copy does not exist any longer.</p>`}
        <h3>Why</h3><${Why} id=${id} again=${copy && [copy.state, copy.host, copy.since].join()} />
      </div>
    </dialog>`;
}
