// A row of a list that opens.
import { useState } from './lib/hooks.js';
import { html } from './parts.js';

// Opener draws its children only while it is open, so a closed row asks the agent nothing.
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
