// What is wrong now.
import { Action, Icon, html, memo, useFirst } from './parts.js';

// An effect has a remedy of its own only if it is critical.
const Effect = ({ effect: e, cause, write }) => html`
  <li>
    ${e.level === 'critical' ? html`<strong>${e.text}</strong>` : e.text} <span>${e.why}</span>
    ${e.level === 'critical' && e.command !== cause.command && html` ${e.advice} ${e.command && html`<code>${e.command}</code>`}`}
    ${write && e.action && html`<${Action} action=${e.action} />`}
  </li>`;

const Effects = ({ cause, write }) => {
  const [effects, more] = useFirst(cause.effects, 8, 'effects');
  return html`<ul class="effects" aria-label="What follows from it">${effects.map((e) => html`<${Effect} key=${e.key} effect=${e} cause=${cause} write=${write} />`)}</ul>${more}`;
};

const Trouble = ({ trouble: t, write, go }) => html`
  <li class="trouble ${t.level}">
    <${Icon} level=${t.level} />
    <div>
      <h3>${t.text}</h3>
      ${t.why && html`<p>${t.why}</p>`}
      ${t.output && html`<pre role="group" aria-label="Last output" tabindex="0">${t.output.join('\n')}</pre>`}
      ${(t.advice || t.copy || (write && t.action)) && html`<div class="advice">
        <span>${t.advice} ${t.command && html`<code>${t.command}</code>`}</span>
        ${t.copy && html`<button onClick=${() => go.copy(t.copy)}>Open ${t.copy}</button>`}
        ${write && t.action && html`<${Action} action=${t.action} />`}
      </div>`}
      ${t.effects && html`<${Effects} cause=${t} write=${write} />`}
    </div>
  </li>`;

export const Troubles = memo(({ summary, write, go }) => {
  const [troubles, more] = useFirst(summary.troubles, 6, 'troubles');
  return html`
    <section id="troubles" aria-labelledby="troubles-title">
      <h2 id="troubles-title">What is wrong now</h2>
      <p class="headline" role="status"><${Icon} level=${summary.level === 'notice' ? 'well' : summary.level} /><span>${summary.headline}</span></p>
      <ul>${troubles.map((t) => html`<${Trouble} key=${t.key} trouble=${t} write=${write} go=${go} />`)}</ul>
      ${more}
    </section>`;
});
