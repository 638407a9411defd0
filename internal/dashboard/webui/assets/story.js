// The events, the newest first.
import { Line, html, useFirst } from './parts.js';

// story is undefined until the events have been read.
export function Story({ story, filter, clear }) {
  const [lines, more] = useFirst(story ?? [], 20, 'events');
  const about = filter.app ? `app ${filter.app}` : filter.host && `host ${filter.host}`;
  return html`
    <section id="story" tabindex="-1" aria-labelledby="story-title">
      <div class="title">
        <h2 id="story-title">Story ${about && html`<span>of ${about}</span>`}</h2>
        ${about ? html`<button onClick=${clear}>Show all</button>` : html`<p class="legend">Click the name of an app or a host to see its own</p>`}
      </div>
      ${lines.length ? html`<ol class="lines">${lines.map((line) => html`<${Line} key=${line.id} line=${line} />`)}</ol>`
    : html`<p class="quiet">${story ? 'Nothing has happened in the last hour.' : 'The events have not been read yet.'}</p>`}
      ${more}
    </section>`;
}
