// The dashboard: it follows /live and draws its sections.
import { render } from './lib/preact.js';
import { useEffect, useLayoutEffect, useMemo, useState } from './lib/hooks.js';
import { follow, openSession } from './server.js';
import { Icon, TroubleKeys, html } from './parts.js';
import { Troubles } from './troubles.js';
import { Sections, apply, sectionNames } from './sections.js';
import { Story } from './story.js';
import { CopyPanel } from './copy.js';

// useMesh follows the mesh. storyOf is the filter of the story that it has, if the events have been read.
function useMesh(filter) {
  const [mesh, setMesh] = useState({});
  useLayoutEffect(() => follow( // useEffect would wait for a frame
    `/live?${new URLSearchParams(filter)}`,
    (updates) => setMesh((m) => ({ ...updates.reduce(apply, m), broken: false, storyOf: updates.at(-1).events_read && filter })),
    (denied) => setMesh((m) => (denied ? { denied } : { ...m, broken: true })),
  ), [filter]);
  return mesh;
}

// useOpenCopy returns the copy whose panel is open, and a function that opens one. An open panel is an
// entry of the browser's history, so Back closes it.
function useOpenCopy() {
  const [copy, setCopy] = useState(history.state?.copy);
  useLayoutEffect(() => {
    const moved = () => setCopy(history.state?.copy);
    addEventListener('popstate', moved);
    return () => removeEventListener('popstate', moved);
  }, []);
  return [copy, (id) => { history.pushState({ copy: id }, ''); setCopy(id); }];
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
  const [copy, openCopy] = useOpenCopy();
  const mesh = useMesh(filter);
  const { summary, apps, hosts, story, storyOf, write, broken, denied } = mesh;
  const go = useMemo(() => ({ copy: openCopy, story: (about) => { setFilter(about); goTo('story'); } }), []);

  // Without the agent, all data is old. Without a leader, only the state of the copies is in doubt.
  const offline = broken || summary?.troubles.some((t) => t.kind === 'agent-silent');
  const stale = !offline && summary?.leaderless ? 'as the reachable hosts know them' : (offline || summary?.stale) && 'as last seen';
  const read = hosts?.length > 0; // a mesh has at least one host

  useEffect(() => {
    const urgent = summary?.troubles.filter((t) => t.level !== 'notice').length;
    document.title = `${offline ? '(not live) ' : urgent ? `(${urgent}) ` : ''}${summary?.mesh ? `${summary.mesh} · ` : ''}ganglion`;
  }, [summary, offline]);

  return html`
    <${Header} summary=${read && summary} sections=${sectionNames(mesh)} write=${write} />
    <main>
      ${denied && html`<${Alert}>Refused: ${refusal ?? denied}.<//>`}
      ${broken && html`<${Alert}>This page is not live: ganglion ui does not answer. If it has ended, start it again, and open the address that it prints.<//>`}
      ${!summary && !denied && !broken && html`<p class="quiet" role="status">Asking the agent…</p>`}
      ${summary && !broken && html`<${Troubles} summary=${summary} write=${write} go=${go} />`}
      ${summary && !read && html`<p class="quiet">Nothing has been read from the agent yet.</p>`}
      ${read && html`
        <div class="sections ${offline ? 'stale' : stale ? 'leaderless' : ''}">
          ${offline && !broken && html`<${Alert}>Not live: these sections show the last state that was read. The mesh may have changed since.<//>`}
          <${TroubleKeys.Provider} value=${summary.troubles.map((t) => t.key).join()}><${Sections} mesh=${mesh} stale=${stale} go=${go} /><//>
          <${Story} story=${storyOf === filter ? story : undefined} filter=${filter} clear=${() => go.story({})} />
          ${copy && html`<${CopyPanel} key=${copy} id=${copy} apps=${apps} stale=${stale} eventsRead=${Boolean(storyOf)} write=${write} close=${() => history.back()} />`}
        </div>`}
    </main>`;
}

// A new address in an open tab changes only the fragment.
addEventListener('hashchange', () => location.reload());

// A used code is harmless in a browser that has a session, so a refusal shows only without one.
const refusal = await openSession().catch((error) => error.message);
render(html`<${Page} refusal=${refusal} />`, document.getElementById('page'));
