// The projects with their present release, and for an opened one all its releases.
import { useRef } from './lib/hooks.js';
import { Action, Icon, Opener, Time, html, memo, useAnswer, useFirst } from './parts.js';
import { get } from './server.js';

const preview = (project, to, signal) => get(`/release-rollback?${new URLSearchParams({ project, to })}`, signal);

// returnTo is an action whose question is the leader's dry run of the rollback. The request names only
// the release, so it would also undo what was applied while the question was open.
const returnTo = (project, to) => ({
  label: `Return to ${to}`,
  async prepare() {
    const { action, nothing } = await preview(project, to);
    if (!action) throw new Error(nothing);
    const verify = async (signal) => {
      const now = await preview(project, to, signal);
      if (now.action?.question !== action.question) throw new Error('the project has changed since the question opened; ask again');
    };
    return { ...action, verify };
  },
});

const Release = ({ release: r, action }) => html`
  <li class="fact">
    <${Icon} level=${r.level} />
    <div class="release">
      <p>
        <b>Release ${r.number} ${r.outcome}</b> ${r.note}
        <small>${r.applied && html`<${Time} at=${r.applied} />`}${r.by && ` by ${r.by}`}</small>
        ${r.why && html`<small>${r.why}</small>`}
      </p>
      <${Action} action=${action} />
    </div>
  </li>`;

function History({ project: { name, present }, write }) {
  const { value, error } = useAnswer(`/releases?${new URLSearchParams({ project: name })}`, `${present.number} ${present.outcome}`);
  const last = useRef([]); // a failed read must not close an open question
  last.current = value ?? last.current;
  const [releases, more] = useFirst(last.current, 5, 'releases');
  return html`
    ${!value && html`<p role="status">${error ?? 'Asking the leader…'}</p>`}
    <ol>${releases.map((r, i) => html`<${Release} key=${r.number} release=${r} action=${write && i > 0 && returnTo(name, r.number)} />`)}</ol>
    ${more}
    ${!write && releases.length > 1 && html`<p class="quiet">To return to a release from here, start <code>ganglion ui --write</code>.</p>`}`;
}

const Project = memo(({ project, write }) => {
  const { number, outcome, level, note } = project.present;
  return html`
    <${Opener} name=${project.name} hint="Show its releases" beside=${html`<span class="quiet">release ${number} ${outcome}${note && `: ${note}`}</span>`}
      below=${project.cause && html`<p class="fact"><${Icon} level=${level} /><b>${project.cause}</b></p>`}>
      <${History} project=${project} write=${write} />
    <//>`;
});

export const Section = memo(({ projects, write, stale }) => {
  const [shown, more] = useFirst(projects, 4, 'projects');
  return html`
    <section id="releases" tabindex="-1" aria-labelledby="releases-title">
      <div class="title"><h2 id="releases-title">Releases ${stale && html`<span>may be out of date</span>`}</h2><p class="legend">The present release of each project</p></div>
      <ul class="card">${shown.map((project) => html`<${Project} key=${project.name} project=${project} write=${write} />`)}</ul>
      ${more}
    </section>`;
});
