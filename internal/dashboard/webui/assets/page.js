// The dashboard: it follows /live and draws its sections.
import { render } from './lib/preact.js';
import { useEffect, useMemo, useState } from './lib/hooks.js';
import { Denied, follow, openSession } from './server.js';
import { Icon, html } from './parts.js';
import { Troubles } from './troubles.js';
import { Sections, apply, sectionNames } from './sections.js';
import { Story } from './story.js';
import { CopyPanel } from './copy.js';

// useMesh follows the mesh, and connects again after a break.
function useMesh(filter) {
  const [mesh, setMesh] = useState({});
  useEffect(() => {
    const stop = new AbortController();
    const connect = async () => {
      const error = await follow(`/live?${new URLSearchParams(filter)}`, stop.signal, (updates) => setMesh((m) => updates.reduce(apply, m))).catch((e) => e);
      if (stop.signal.aborted) return;
      if (error instanceof Denied) return setMesh({ denied: error.message });
      setMesh((m) => ({ ...m, broken: true }));
      setTimeout(connect, 2000);
    };
    connect();
    return () => stop.abort();
  }, [filter]);
  return mesh;
}

// goTo moves the view and the keyboard to a section.
function goTo(id) {
  const section = document.getElementById(id);
  section.focus({ preventScroll: true });
  section.scrollIntoView();
}

const Header = ({ summary, sections, write }) => html`
  <header>
    <h1><img src="icon.svg" alt="" />ganglion ${summary && html`<span>${summary.mesh}</span>`}</h1>
    ${summary && html`
      <nav aria-label="Sections">${[...sections, 'Story'].map((name) => html`<button class="link" onClick=${() => goTo(name.toLowerCase())}>${name}</button>`)}</nav>
      <p>through ${summary.agent} · ${write ? 'may change the mesh' : 'read-only'}</p>`}
  </header>`;

const Alert = ({ children }) => html`<p class="alert" role="alert"><${Icon} level="critical" /> ${children}</p>`;

function Page({ refusal }) {
  const [filter, setFilter] = useState({});
  const [copy, setCopy] = useState();
  const mesh = useMesh(filter);
  const { summary, apps, story, write, broken, denied } = mesh;
  const go = useMemo(() => ({ copy: setCopy, story: (about) => { setFilter(about); goTo('story'); } }), []);
  useEffect(() => {
    const urgent = summary?.troubles.filter((t) => t.level !== 'notice').length;
    document.title = `${broken ? '(not live) ' : urgent ? `(${urgent}) ` : ''}${summary ? `${summary.mesh} · ` : ''}ganglion`;
  }, [summary, broken]);

  const stale = !broken && summary?.leaderless ? 'as the reachable hosts know them' : (broken || summary?.stale) && 'as last seen';
  return html`
    <${Header} summary=${summary} sections=${sectionNames(mesh)} write=${write} />
    <main>
      ${denied && html`<${Alert}>Refused: ${refusal ?? denied}.<//>`}
      ${broken && html`<${Alert}>This page is not live: ganglion ui has ended. Start it again, and open the address that it prints.<//>`}
      ${!summary && !denied && !broken && html`<p class="quiet" role="status">Asking the agent…</p>`}
      ${summary && html`
        ${!broken && html`<${Troubles} summary=${summary} write=${write} go=${go} />`}
        <${Sections} mesh=${mesh} stale=${stale} go=${go} />
        <${Story} story=${story} filter=${filter} clear=${() => go.story({})} />
        ${copy && html`<${CopyPanel} key=${copy} id=${copy} apps=${apps} write=${write} close=${() => setCopy()} />`}`}
    </main>`;
}

// A new address in an open tab changes only the fragment.
addEventListener('hashchange', () => location.reload());

// A used code is harmless in a browser that has a session, so a refusal shows only without one.
const refusal = await openSession().catch((error) => error.message);
render(html`<${Page} refusal=${refusal} />`, document.getElementById('page'));
