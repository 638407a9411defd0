// The sections below the troubles, and how an update changes their data.
import { html } from './parts.js';
import { Apps } from './apps.js';
import { Hosts } from './hosts.js';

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
});

// sectionNames returns the sections that the header links to. A section's id is its name in lower case.
export const sectionNames = () => ['Apps', 'Hosts'];

export const Sections = ({ mesh, stale, go }) => html`
  <${Apps} apps=${mesh.apps} stale=${stale} go=${go} />
  <${Hosts} hosts=${mesh.hosts} go=${go} />`;
