// The live output of one copy.
import { useEffect, useLayoutEffect, useRef, useState } from './lib/hooks.js';
import { follow } from './server.js';
import { Icon, html } from './parts.js';

const maxLines = 500;

// useRedrawOn redraws a component after each such event of the document.
function useRedrawOn(event) {
  const [, redraw] = useState();
  useEffect(() => {
    document.addEventListener(event, redraw);
    return () => document.removeEventListener(event, redraw);
  }, []);
}

// A new stream begins with the last lines again. They replace the `earlier` ones, which stay until then.
function applyUpdate(output, { lines, current, interrupted }) {
  if (interrupted) return { ...output, current: false, interrupted };
  const kept = output.earlier ? [] : output.lines;
  return current ? { lines: kept, current } : { ...output, earlier: false, lines: [...kept, ...lines ?? []].slice(-maxLines) };
}

// useOutput follows a copy only in a visible tab, so that a forgotten tab costs the mesh nothing.
function useOutput(id) {
  const [output, setOutput] = useState({ lines: [] });
  useRedrawOn('visibilitychange');
  const { hidden } = document;
  useEffect(() => (hidden ? undefined : follow(
    `/output?${new URLSearchParams({ target: id })}`,
    (updates, anew) => setOutput((o) => updates.reduce(applyUpdate, anew ? { lines: o.lines, earlier: true } : o)),
    (denied) => setOutput((o) => applyUpdate(o, { interrupted: denied ?? 'ganglion ui does not answer' })),
  )), [id, hidden]);
  return output;
}

const isScrolledUp = (box) => box.scrollHeight - box.scrollTop - box.clientHeight > 20;

const hasSelection = (box) => !getSelection().isCollapsed && getSelection().containsNode(box, true);

// Output shows each new line. The text stands still while the user has scrolled up or has selected some of it.
export function Output({ id }) {
  const { lines, current, interrupted } = useOutput(id);
  const box = useRef();
  const shown = useRef(lines);
  const [, redraw] = useState();
  useRedrawOn('selectionchange');
  if (!box.current || !(isScrolledUp(box.current) || hasSelection(box.current))) shown.current = lines;

  const scrollToEnd = () => { box.current.scrollTop = box.current.scrollHeight; };
  useLayoutEffect(scrollToEnd, [shown.current]);
  const goOn = (event) => { getSelection().removeAllRanges(); scrollToEnd(); box.current.focus(); redraw(event); };
  const placeholder = current ? 'It has written nothing yet.' : 'The output has not been read yet.';
  return html`
    <div class="title output-title"><h3>Output</h3>${shown.current !== lines && html`<button onClick=${goOn}>Show new lines</button>`}</div>
    <pre class="output" ref=${box} onScroll=${redraw} role="group" aria-label="Output of ${id}" tabindex="0">
      ${shown.current.length ? shown.current.join('\n') : html`<span class="quiet">${placeholder}</span>`}
    </pre>
    ${interrupted && html`<p class="note" role="status"><${Icon} level="warning" /> The output is interrupted, and goes on by itself: ${interrupted}</p>`}`;
}
