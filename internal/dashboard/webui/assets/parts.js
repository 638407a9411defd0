// Small parts that several sections draw.
import { Component, createContext, h } from './lib/preact.js';
import { useEffect, useRef, useState } from './lib/hooks.js';
import htm from './lib/htm.js';
import { get, post, retryAfter } from './server.js';

// html builds elements, never markup: every value in it stays text.
export const html = htm.bind(h);

// memo redraws a component only when one of its properties is another value.
export const memo = (draw) => class extends Component {
  shouldComponentUpdate(next) { return Object.keys({ ...next, ...this.props }).some((name) => next[name] !== this.props[name]); }
  render(props) { return h(draw, props); }
};

// TroubleKeys is a text that changes whenever a trouble begins or ends.
export const TroubleKeys = createContext('');

// Each level has its own shape and word, so colour is never the only sign.
const icons = {
  well: 'M8 1a7 7 0 1 0 0 14A7 7 0 0 0 8 1Zm3 4.1 1.1 1.1L7 11.3 3.9 8.2 5 7.1l2 2Z',
  notice: 'M8 1a7 7 0 1 0 0 14A7 7 0 0 0 8 1Zm-.9 3h1.8v1.8H7.1Zm0 3h1.8v5H7.1Z',
  warning: 'M8 1 .2 14.5h15.6Zm-.9 4.8h1.8v4.4H7.1Zm0 5.4h1.8V13H7.1Z',
  critical: 'M5 1h6l4 4v6l-4 4H5l-4-4V5Zm.6 3.4L4.4 5.6 6.8 8l-2.4 2.4 1.2 1.2L8 9.2l2.4 2.4 1.2-1.2L9.2 8l2.4-2.4-1.2-1.2L8 6.8Z',
};

export const Icon = ({ level }) => html`
  <svg class="icon ${level}" viewBox="0 0 16 16" role="img" aria-label=${level}><path fill-rule="evenodd" d=${icons[level]} /></svg>`;

export const Address = ({ address }) => (address?.url
  ? html`<a href=${address.url} target="_blank" rel="noreferrer">${address.text}</a>`
  : address?.text ?? '–');

export const cpu = (cores) => (cores == null ? '–' : `${(100 * cores).toFixed(cores < 0.1 ? 1 : 0)} %`);

export function bytes(n) {
  if (!n) return '–';
  return n < 2 ** 30 ? `${(n / 2 ** 20).toFixed(n < 10 * 2 ** 20 ? 1 : 0)} MiB` : `${(n / 2 ** 30).toFixed(1)} GiB`;
}

const clock = new Intl.DateTimeFormat(undefined, { timeStyle: 'medium', hourCycle: 'h23' });
const calendar = new Intl.DateTimeFormat(undefined, { dateStyle: 'medium', timeStyle: 'medium', hourCycle: 'h23' });

export function Time({ at }) {
  const date = new Date(at);
  const today = date.toDateString() === new Date().toDateString();
  return html`<time datetime=${at}>${(today ? clock : calendar).format(date)}</time>`;
}

export const Line = memo(({ line }) => html`
  <li><${Time} at=${line.time} /><span>${line.level !== 'well' && html`<${Icon} level=${line.level} />`}</span><span>${line.text}</span></li>`);

// useFirst returns the first items of a list, and a button that shows more.
export function useFirst(items, first, noun) {
  const [shown, setShown] = useState(first);
  const hidden = items.length - shown;
  const more = hidden > 0 && html`<button class="more" onClick=${() => setShown(5 * shown)}>Show more ${noun} (${hidden} not shown)</button>`;
  return [items.slice(0, shown), more];
}

// useAnswer asks for a path, and again whenever it or `again` changes, or while the agent or the
// leader is missing. The last answer stays until the next one arrives.
export function useAnswer(path, again) {
  const [answer, setAnswer] = useState({});
  useEffect(() => {
    if (!path) return setAnswer({});
    const stop = new AbortController();
    let retry;
    const ask = () => get(path, stop.signal).then((value) => setAnswer({ value }), (error) => {
      if (stop.signal.aborted) return;
      setAnswer({ error: error.message });
      if (error.transient) retry = setTimeout(ask, retryAfter);
    });
    ask();
    return () => { stop.abort(); clearTimeout(retry); };
  }, [path, again]);
  return answer;
}

// outcome puts the agent's answer to a change into words.
const outcome = (answer) => (answer.given_up ? `Nothing was changed: version ${answer.given_up} was already rolled back.` : 'The mesh has accepted it.');

// riskQuestion asks for the consent that the leader needs for the risks of a change. A leader of 0.6 names only parted volumes.
const riskQuestion = ({ risks, parted }) => (risks
  ? `${risks.map((r) => r.text).join('. ')}. Go on?`
  : `${parted[0].app} would no longer see its files in ${parted.map((p) => p.path ?? 'STATE_DIR').join(', ')}. They stay on their hosts. Go on?`);

// consentTo returns the keys with which a request accepts the risks of a refusal.
const consentTo = ({ risks }) => (risks ? { accept: risks.map((r) => r.kind) } : { part_volumes: true });

// Action is a button that asks its question before it changes the mesh. The question and its request
// are fixed when the question opens. An action with `prepare` gets them from that function at the click.
// If the result has `verify`, that function can still refuse the change at Yes.
// Without an action, only a question that is already open is drawn.
export function Action({ action }) {
  const [{ asked, refusal, busy, said, failed }, set] = useState({});
  const button = useRef();
  const answered = useRef(false);
  useEffect(() => { if (asked || answered.current) button.current?.focus(); }, [asked, refusal]);
  const end = (state) => { answered.current = true; set(state); };
  const fail = (error) => end({ said: error.message, failed: true });
  const ask = () => {
    if (!action.prepare) return set({ asked: action });
    set({ busy: true });
    return action.prepare().then((prepared) => set({ asked: prepared }), fail);
  };
  const run = () => {
    set({ asked, refusal, busy: true });
    post(asked.path, refusal ? { ...asked.body, ...consentTo(refusal) } : asked.body, asked.verify)
      .then((answer) => end({ said: outcome(answer) }), (error) => (error.risks || error.parted ? set({ asked, refusal: error }) : fail(error)));
  };
  const waiting = busy && html`<span class="quiet" role="status">Asking the agent…</span>`;
  if (asked) {
    const question = refusal ? riskQuestion(refusal) : asked.question;
    return html`<span class="action" role="group" aria-label=${question}>
      <strong>${question}</strong>
      <button class="primary" disabled=${busy} onClick=${run}>Yes, ${asked.label.toLowerCase()}</button>
      <button ref=${button} disabled=${busy} onClick=${() => end({})}>Cancel</button>
      ${waiting}
    </span>`;
  }
  // A refusal stays, even if its cause has removed the button.
  return (action || failed) && html`<span class="action">
    ${action && html`<button ref=${button} onClick=${() => busy || ask()}>${action.label}</button>`}
    ${waiting}
    ${said && html`<span role="status"><${Icon} level=${failed ? 'critical' : 'well'} /> ${said}</span>`}
  </span>`;
}

// Opener is a row of a list that opens. It draws its children only while it is open, so a closed row asks the agent nothing.
export function Opener({ name, hint, beside, below, children }) {
  const [open, setOpen] = useState(false);
  return html`
    <li class="opener">
      <div class="title">
        <h3><button class="link" aria-expanded=${String(open)} title=${hint} onClick=${() => setOpen(!open)}>${name}</button></h3>
        ${beside}
      </div>
      ${below}
      ${open && html`<div class="opened">${children}</div>`}
    </li>`;
}
