// The reflex rules: what each has done, and for an opened one its state on each host.
import { useEffect, useState } from './lib/hooks.js';
import { Icon, Opener, Time, html, memo, useAnswer, useFirst } from './parts.js';

const Outcome = ({ line }) => html`
  <p class="fact">
    <${Icon} level=${line.level} />
    <span><b>${line.text}</b>${line.time && html` at <${Time} at=${line.time} />`}: ${line.detail}</span>
  </p>`;

// useRepeatedAnswer asks again at an interval after each answer, but not while the tab is hidden.
function useRepeatedAnswer(path, interval) {
  const [round, setRound] = useState(0);
  const answer = useAnswer(path, round);
  useEffect(() => {
    const timer = (answer.value || answer.error) && setInterval(() => {
      if (document.hidden) return;
      clearInterval(timer);
      setRound((n) => n + 1);
    }, interval);
    return () => clearInterval(timer);
  }, [answer, interval]);
  return answer;
}

// States asks all hosts, so it asks less often in a larger mesh.
function States({ rule, hosts, eventsRead }) {
  const { value, error } = useRepeatedAnswer(`/rule?${new URLSearchParams({ name: rule.name })}`, Math.min(2000 + 60 * hosts, 30000));
  const [targets, more] = useFirst(value?.targets ?? [], 8, 'targets');
  return html`
    <h4>Now</h4>
    <p role="status">${error ?? value?.text ?? 'Asking the hosts…'}</p>
    <ul class="states">${targets.map((t) => html`
      <li key="${t.host} ${t.target}" class="fact">
        <${Icon} level=${t.level} />
        <span><b>${t.host}</b> ${t.target} ${t.state}${t.why && `: ${t.why}`} ${t.values && html`<span class="mono quiet">${t.values}</span>`}</span>
      </li>`)}
    </ul>
    ${more}
    <h4>Last actions</h4>
    ${rule.recent?.map((line) => html`<${Outcome} line=${line} />`) ?? html`<p class="quiet">${eventsRead ? 'None in the last hour.' : 'The events have not been read yet.'}</p>`}`;
}

const Rule = memo(({ rule, hosts, eventsRead }) => html`
  <${Opener} name=${rule.name} hint="Show its state on each host" beside=${html`<span class="quiet">${rule.watches}</span>`} below=${html`
    <p class="mono quiet">when ${rule.when} → ${rule.act}</p>
    ${rule.stage && html`<p class="quiet">Stage: ${rule.stage}</p>`}
    ${rule.outcomes?.map((line) => html`<${Outcome} line=${line} />`)}`}>
    <${States} rule=${rule} hosts=${hosts} eventsRead=${eventsRead} />
  <//>`);

export const Section = memo(({ rules, hosts, eventsRead, stale }) => {
  const [shown, more] = useFirst(rules, 4, 'reflexes');
  return html`
    <section id="reflexes" tabindex="-1" aria-labelledby="reflexes-title">
      <div class="title">
        <h2 id="reflexes-title">Reflexes <span>${rules.length}${stale && ' · may be out of date'}</span></h2>
        <p class="legend">Rules that each host runs by itself</p>
      </div>
      <ul class="card">${shown.map((rule) => html`<${Rule} key=${rule.name} rule=${rule} hosts=${hosts} eventsRead=${eventsRead} />`)}</ul>
      ${more}
    </section>`;
});
