// The table of apps.
import { useState } from './lib/hooks.js';
import { Address, Icon, bytes, cpu, html, memo, useFirst } from './parts.js';

const maxSquares = 60;

// squares returns the copies to draw. Of many copies, those that are not ready come first.
const squares = (copies) => (copies.length <= maxSquares ? copies
  : copies.toSorted((a, b) => (a.mark === 'ready') - (b.mark === 'ready')).slice(0, maxSquares));

const Square = ({ copy, go }) => {
  const label = `${copy.id}${copy.host ? ` on ${copy.host}` : ''}: ${copy.state}`;
  return html`<button class="square" title=${label} aria-label=${label} onClick=${() => go.copy(copy.id)}><i class="mark ${copy.mark}"></i></button>`;
};

// A stopped app may have no copy. It gets one square all the same, because its panel can start it.
const copiesOf = (app) => (app.state === 'stopped' && !app.copies.length ? [{ id: `${app.name}/0`, state: 'stopped', mark: 'stopped' }] : app.copies);

const App = memo(({ app, go }) => html`
  <tr>
    <th scope="row"><button class="link name" title="Show its story" onClick=${() => go.story({ app: app.name })}>${app.name}</button>
      ${app.kind !== 'replicated' && html` <small>${app.kind.replace('_', ' ')}</small>`}</th>
    <td class="copies"><span class="count">${app.ready}/${app.want}</span>
      <span>${squares(copiesOf(app)).map((copy) => html`<${Square} key=${copy.id} copy=${copy} go=${go} />`)}
      ${app.copies.length > maxSquares && html`<small>+${app.copies.length - maxSquares}</small>`}
      ${app.roles && html`<small class="roles" title="The copies that a check selects for a port">${app.roles}</small>`}</span></td>
    <td class="state" title=${app.why}>${app.level !== 'well' && html`<${Icon} level=${app.level} /> `}${app.state}</td>
    <td class="mono" data-name="version">${app.version}</td>
    <td class="number" data-name="CPU">${cpu(app.cpu)}</td>
    <td class="number" data-name="memory">${bytes(app.memory)}</td>
    <td class="mono address ${app.address || app.traffic ? '' : 'none'}"><${Address} address=${app.address} />
      ${app.traffic && html`<small class="traffic" title="Recent requests through the ingress: their rate, the shares with status 5xx and without an answer, and the time within which 95 % were answered">${app.traffic}</small>`}</td>
  </tr>`);

// byProject splits apps, which come sorted by project, into one list for each.
const byProject = (apps) => apps.reduce((groups, app) => {
  if (groups.length && groups.at(-1)[0].project === app.project) groups.at(-1).push(app);
  else groups.push([app]);
  return groups;
}, []);

const Project = ({ apps, titled, go }) => html`
  <tbody>
    ${titled && html`<tr class="project"><th scope="rowgroup" colspan="7">${apps[0].project ? html`Project <b>${apps[0].project}</b>` : 'No project'}</th></tr>`}
    ${apps.map((app) => html`<${App} key=${app.name} app=${app} go=${go} />`)}
  </tbody>`;

export const Apps = memo(({ apps, stale, go }) => {
  const [sought, seek] = useState('');
  const word = sought.trim().toLowerCase();
  const matches = (app) => [app.name, app.project ?? '', ...app.copies.map((copy) => copy.id)].some((name) => name.toLowerCase().includes(word));
  const [shown, more] = useFirst(word ? apps.filter(matches) : apps, 30, 'apps');
  const titled = apps.some((app) => app.project);
  return html`
    <section id="apps" tabindex="-1" aria-labelledby="apps-title">
      <div class="title">
        <h2 id="apps-title">Apps <span>${stale ? apps.length > 0 && `${apps.length} · ${stale}` : apps.length}</span></h2>
        <p class="legend" aria-hidden="true">${['ready', 'waiting', 'failed', 'stopped'].map((mark) => html`<span><i class="mark ${mark}"></i>${mark}</span>`)}</p>
        ${(apps.length > 10 || sought) && html`<input type="search" aria-label="Find an app" placeholder="Find an app" onInput=${(e) => seek(e.target.value)} />`}
      </div>
      ${shown.length ? html`
        <table>
          <thead><tr><th>App</th><th>Copies</th><th>State</th><th>Version</th><th class="number" title="100 % is one core">CPU</th><th class="number">Memory</th><th class="address">Address</th></tr></thead>
          ${byProject(shown).map((group) => html`<${Project} key=${group[0].project ?? ''} apps=${group} titled=${titled} go=${go} />`)}
        </table>`
    : html`<p class="quiet">${sought ? 'No app or copy has such a name.' : stale ? 'The apps are not known.' : html`None yet. <code>ganglion apply FILE</code> declares one.`}</p>`}
      ${more}
    </section>`;
});
