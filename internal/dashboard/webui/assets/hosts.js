// The cards of the hosts, and what their loss would do.
import { useCallback, useContext, useMemo, useState } from './lib/hooks.js';
import { Icon, TroubleKeys, html, memo, useAnswer, useFirst } from './parts.js';

const maxCopies = 12;

// Chart draws one value a minute, with now at the right edge. One missing minute is bridged,
// because a host's samples drift across the minutes; a longer gap stays.
function Chart({ name, gauge }) {
  const values = [...gauge.hour ?? [], gauge.now];
  let path = '';
  let last = -Infinity;
  values.forEach((value, i) => {
    if (value < 0) return;
    path += `${i - last > 2 ? 'M' : 'L'}${61 - values.length + i} ${100 - value}h0`;
    last = i;
  });
  const now = gauge.now < 0 ? '–' : `${gauge.now} %`;
  const peak = Math.max(...values);
  return html`
    <figure>
      <figcaption>${name} <b>${now}</b></figcaption>
      <svg viewBox="0 0 60 100" preserveAspectRatio="none" role="img" aria-label="${name} in the last hour: ${peak < 0 ? 'not known' : `at most ${peak} %`}">
        <path d=${path} />
        ${gauge.now >= 0 && html`<path class="now" d="M60 ${100 - gauge.now}h0" />`}
      </svg>
    </figure>`;
}

const Chip = ({ id, mark, fate, go }) => html`
  <li><button class="chip ${fate ? (fate.to ? 'moves' : 'down') : ''}" title=${fate?.why} onClick=${() => go.copy(id)}>
    ${fate ? html`<s>${id}</s> ${fate.to ? `→ ${fate.to}` : 'down'}` : html`<i class="mark ${mark}" role="img" aria-label=${mark}></i>${id}`}
  </button></li>`;

// fates are those of the copies that would leave this host, stop on it, or come to it.
const Host = memo(({ host, away, fates, toggle, go }) => {
  const fateOf = (copy) => fates?.find((fate) => fate.copy === copy.id && fate.from === host.name);
  const urgent = (copy) => copy.mark !== 'ready' || Boolean(fateOf(copy));
  const [copies, more] = useFirst(host.copies.toSorted((a, b) => urgent(b) - urgent(a)), maxCopies, 'copies');
  const offer = away ? 'Bring back' : 'What if lost?';
  return html`
    <li class="host ${host.level} ${away ? 'away' : ''}">
      <div class="title">
        <h3><button class="link name" title="Show its story" onClick=${() => go.story({ host: host.name })}>${host.name}</button></h3>
        ${['leader', 'voter', 'worker'].includes(host.role) && html`<span class="role ${host.role}">${host.role}</span>`}
        ${host.state !== 'alive' && html`<span class="state">${host.level !== 'well' && html`<${Icon} level=${host.level} /> `}${host.state}</span>`}
        ${host.state !== 'lost' && html`<button class="lose ${away ? 'primary' : ''}" aria-label="${host.name}: ${offer}" onClick=${() => toggle(host.name)}>${offer}</button>`}
      </div>
      <p class="labels mono">${[host.addr, ...host.labels].join(' · ')}</p>
      ${host.note && html`<p class="note"><${Icon} level="warning" /> ${host.note}</p>`}
      <div class="charts"><${Chart} name="CPU" gauge=${host.cpu} /><${Chart} name="Memory" gauge=${host.memory} /><${Chart} name="Disk" gauge=${host.disk} /></div>
      <ul class="chips">
        ${fates?.filter((fate) => fate.to === host.name).map((fate) => html`<li key="+${fate.copy}" class="chip comes">+ ${fate.copy} from ${fate.from}</li>`)}
        ${copies.map((copy) => html`<${Chip} key=${copy.id} id=${copy.id} mark=${copy.mark} fate=${fateOf(copy)} go=${go} />`)}
      </ul>
      ${more}
    </li>`;
});

const WhatIf = ({ answer: { value, error }, clear }) => {
  const [down, more] = useFirst(value?.fates.filter((fate) => fate.why) ?? [], 3, 'reasons');
  const [losses, moreLosses] = useFirst(value?.losses ?? [], 3, 'copies with data');
  return html`
    <div class="whatif" role="status">
      <div>
        <p><b>What if?</b> ${value && html`<${Icon} level=${value.level} /> `}${error ?? value?.text ?? 'Asking the leader…'} <span class="quiet">Nothing is changed.</span></p>
        ${value?.held && html`<p>${value.held}</p>`}
        ${losses.map((loss) => html`<p>${loss.text} ${loss.command && html`<code>${loss.command}</code>`}</p>`)}
        ${moreLosses}
        ${down.map((fate) => html`<p class="quiet">${fate.copy}: ${fate.why}</p>`)}
        ${more}
      </div>
      <button onClick=${clear}>Bring all back</button>
    </div>`;
};

function byHost(fates) {
  const map = new Map();
  for (const fate of fates ?? []) {
    for (const name of [fate.from, fate.to]) map.set(name, [...map.get(name) ?? [], fate]);
  }
  return map;
}

export const Section = memo(({ hosts, go }) => {
  const [sought, seek] = useState('');
  const [clicked, setClicked] = useState([]);
  const toggle = useCallback((name) => setClicked((all) => (all.includes(name) ? all.filter((other) => other !== name) : [...all, name])), []);
  const away = clicked.filter((name) => hosts.some((host) => host.name === name));

  // The plan is made again when a copy has moved, a host has changed its state, or a trouble such as a freeze has begun or ended.
  const troubles = useContext(TroubleKeys);
  const layout = away.length && troubles + hosts.map((host) => [host.state, host.copies.map((copy) => copy.id)]).join(';');
  const answer = useAnswer(away.length && `/whatif?${new URLSearchParams(away.map((name) => ['lose', name]))}`, layout);
  const fates = useMemo(() => byHost(answer.value?.fates), [answer]);

  const word = sought.trim().toLowerCase();
  const matches = (host) => [host.name, host.role, ...host.labels, ...host.copies.map((copy) => copy.id)].some((name) => name.toLowerCase().includes(word));
  const found = word ? hosts.filter(matches) : hosts;
  const [first, more] = useFirst(found, 24, 'hosts');
  const shown = [...first, ...hosts.filter((host) => !first.includes(host) && (fates.has(host.name) || away.includes(host.name)))];
  return html`
    <section id="hosts" tabindex="-1" aria-labelledby="hosts-title">
      <div class="title">
        <h2 id="hosts-title">Hosts <span>${hosts.length}</span></h2>
        <p class="legend">Charts show the last hour</p>
        ${(hosts.length > 10 || sought) && html`<input type="search" aria-label="Find a host" placeholder="Name, role, label or copy" onInput=${(e) => seek(e.target.value)} />`}
      </div>
      <ul class="hosts">
        ${shown.map((host) => html`<${Host} key=${host.name} host=${host} away=${away.includes(host.name)} fates=${fates.get(host.name)} toggle=${toggle} go=${go} />`)}
      </ul>
      ${!shown.length && sought && html`<p class="quiet">No host has such a name, role, label or copy.</p>`}
      ${more}
      ${away.length > 0 && html`<${WhatIf} answer=${answer} clear=${() => setClicked([])} />`}
    </section>`;
});
