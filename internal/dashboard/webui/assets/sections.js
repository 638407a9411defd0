// The sections below the troubles, and how an update changes their data.
import { useEffect, useState } from './lib/hooks.js';
import { html } from './parts.js';
import { retryAfter } from './server.js';
import { MeshMap } from './map.js';
import { Apps } from './apps.js';

// merge applies a delta to a list. Unchanged items keep their identity, so they are not redrawn.
function merge(list, delta, field) {
  if (!delta) return list;
  const items = new Map([...(list ?? []).map((item) => [item[field], item]), ...Object.entries(delta.changed)]);
  return (delta.order ?? list.map((item) => item[field])).map((key) => items.get(key));
}

export const apply = (mesh, update) => ({
  write: update.write,
  summary: update.summary ?? mesh.summary,
  apps: merge(mesh.apps, update.apps, 'name'),
  hosts: merge(mesh.hosts, update.hosts, 'name'),
  story: merge(mesh.story, update.story, 'id'),
  map: update.map ?? mesh.map,
  rules: merge(mesh.rules, update.rules, 'name'),
  projects: merge(mesh.projects, update.projects, 'name'),
});

// sectionNames returns the sections that the header links to. A section's id is its name in lower case.
export const sectionNames = ({ rules, projects }) => ['Mesh', rules?.length && 'Reflexes', projects?.length && 'Releases', 'Apps', 'Hosts'].filter(Boolean);

// Later loads a module and draws its section after the first paint, so that the troubles and the apps show sooner.
// A browser remembers a failed import. So each attempt has its own URL, and the module imports only what the page has loaded.
function Later({ module, ...props }) {
  const [{ Section }, setLoaded] = useState({});
  const [failures, setFailures] = useState(0);
  useEffect(() => {
    import(`${module}?${failures}`).then((loaded) => setLoaded({ Section: loaded.Section }), () => setTimeout(setFailures, retryAfter, failures + 1));
  }, [module, failures]);
  return Section && html`<${Section} ...${props} />`;
}

export const Sections = ({ mesh, stale, go }) => html`
  <div class="views">
    <${MeshMap} map=${mesh.map} />
    ${mesh.rules?.length > 0 && html`<${Later} key="rules" module="./rules.js" rules=${mesh.rules} hosts=${mesh.hosts.length} eventsRead=${Boolean(mesh.storyOf)} stale=${stale} />`}
    ${mesh.projects?.length > 0 && html`<${Later} key="releases" module="./releases.js" projects=${mesh.projects} write=${mesh.write} stale=${stale} />`}
  </div>
  <${Apps} apps=${mesh.apps} stale=${stale} go=${go} />
  <${Later} module="./hosts.js" hosts=${mesh.hosts} go=${go} />`;
