// The picture of the mesh. Go says which host stands on which place of the ring; this file only draws.
import { Icon, html, memo, useFirst } from './parts.js';

const radius = 104;
const maxWords = 6; // more words on paths would hide each other

const clip = (text, length) => (text.length > length ? `${text.slice(0, length / 2)}…${text.slice(1 - length / 2)}` : text);
const pointAt = (turn, r = radius) => [r * Math.sin(2 * Math.PI * turn), -r * Math.cos(2 * Math.PI * turn)];
const count = (hosts) => `${hosts} ${hosts === 1 ? 'host' : 'hosts'}`;

// turnOf returns the angle of a place, from the top. A zone's places lie within its arc, and two hosts side by side.
const turnOf = ({ places, zones }, place) => (zones ? (place + 0.5) / places : place / places - (places === 2 ? 0.25 : 0));

// curve returns a line between two points, and a function for the points on it. A pull of 1 bends it fully to the centre.
function curve(from, to, pull) {
  const bend = [0, 1].map((i) => (1 - pull) * (from[i] + to[i]) / 2);
  const at = (t) => [0, 1].map((i) => (1 - t) ** 2 * from[i] + 2 * t * (1 - t) * bend[i] + t ** 2 * to[i]);
  return { d: `M${from}Q${bend} ${to}`, at };
}

// placeWords gives the first paths a point for their word, clear of the words before.
function placeWords(paths) {
  const taken = [];
  return paths.flatMap((path) => {
    const width = 7 * path.word.length + 18;
    const isFree = ([x, y]) => taken.every((other) => Math.abs(other.x - x) > (other.width + width) / 2 || Math.abs(other.y - y) > 22);
    const point = taken.length < maxWords && [0.5, 0.35, 0.65, 0.25, 0.75].map(path.at).find(isFree);
    if (!point) return [];
    taken.push({ ...path, x: point[0], y: point[1], width });
    return taken.at(-1);
  });
}

// Zone is an arc with its name along the inside. In the lower half the text runs the other way, to stay upright.
function Zone({ zone, index, of }) {
  const gap = of > 1 ? 0.012 : 0.0001;
  const [start, end] = [index / of + gap, (index + 1) / of - gap];
  const low = of > 1 && Math.abs((index + 0.5) / of - 0.5) < 0.25;
  const arc = (from, to, r) => `M${pointAt(from, r)}${[(from + to) / 2, to].map((turn) => `A${r} ${r} 0 0 ${+(to > from)} ${pointAt(turn, r)}`).join('')}`;
  return html`
    <g class="zone">
      <path d=${arc(start, end, radius)} />
      ${of > 1 && html`
        <defs><path id="zone-${index}" d=${low ? arc(end, start, radius - 17) : arc(start, end, radius - 25)} /></defs>
        <text><textPath href="#zone-${index}" startOffset="50%">${clip(zone.name, 2 * Math.floor(36 / of) - 2)} · ${zone.hosts}</textPath></text>`}
    </g>`;
}

// Each state has its own shape: a ring around the leader, a cross for a lost host, and a bar for another fault.
const signs = { critical: 'M-4-4 4 4M4-4-4 4', warning: 'M0-5V1M0 4.5v.1' };

function Node({ node, turn, r }) {
  const [x, y] = pointAt(turn, r);
  const [dx, dy] = pointAt(turn, 1);
  const side = Math.abs(dx) < 0.1 ? 0 : Math.sign(dx);
  const lines = node.word ? 2 : 1;
  const top = side ? 5 + 15 * dy + (lines - 1) * (7 * dy ** 5 - 7) : (dy < 0 ? -22 - 14 * (lines - 1) : 32);
  return html`
    <g class="node ${node.level} ${node.leader ? 'leader' : ''}" transform="translate(${x} ${y})">
      <title>${node.name}</title>
      ${node.leader && html`<circle class="halo" r="15" />`}
      <circle r="10" />
      <path d=${signs[node.level]} />
      <g text-anchor=${['end', 'middle', 'start'][side + 1]} transform="translate(${side * (13 + 8 * Math.abs(dx))} ${top})">
        <text class="name">${clip(node.name, 12)}</text>
        <text y="14">${node.word}</text>
      </g>
    </g>`;
}

function Picture({ map }) {
  const r = map.places > 1 ? radius : 0;
  const between = (from, to, pull = 0.4) => curve(pointAt(turnOf(map, from)), pointAt(turnOf(map, to)), pull);
  const pull = map.places > 6 ? 0.95 : undefined; // the word between close neighbours needs space
  const paths = (map.paths ?? []).map((path) => ({ ...path, ...between(...path.ends, pull) }));
  const isBroken = (a, b) => paths.some(({ ends }) => ends[0] === a.place && ends[1] === b.place);
  const running = map.zones ? [] : map.nodes.filter((node) => node.level !== 'critical');
  const others = running.flatMap((a) => running.filter((b) => a.place < b.place && !isBroken(a, b)).map((b) => between(a.place, b.place).d));

  // A few hosts need less height than the whole ring.
  const [top, height] = { 1: [-60, 90], 2: [-40, 80], 3: [-160, 250] }[map.places] ?? [-160, 320];
  return html`
    <svg class="map" viewBox="-215 ${top} 430 ${height}" role="img" aria-labelledby="mesh-text">
      <path class="others ${running.length > 6 ? 'many' : ''}" d=${others.join('')} />
      ${paths.toReversed().map((path) => html`<path class="broken ${path.level}" d=${path.d} />`)}
      ${map.zones?.map((zone, index) => html`<${Zone} zone=${zone} index=${index} of=${map.zones.length} />`)}
      ${map.zones && !paths.length && html`<text class="total" y="6">${count(map.zones.reduce((sum, zone) => sum + zone.hosts, 0))}</text>`}
      ${map.nodes.map((node) => html`<${Node} key=${node.name + node.place} node=${node} turn=${turnOf(map, node.place)} r=${r} />`)}
      ${placeWords(paths).map(({ x, y, width, word, level }) => html`
        <g class="word ${level}" transform="translate(${x} ${y})"><rect x=${-width / 2} y="-10" width=${width} height="20" rx="10" /><text y="4">${word}</text></g>`)}
    </svg>`;
}

export const MeshMap = memo(({ map }) => {
  const [lines, more] = useFirst(map?.lines ?? [], 4, 'faults');
  if (!map) return null;
  const zones = map.zones?.filter((zone) => zone.name).map((zone) => `${zone.name} (${count(zone.hosts)})`).join(', ');
  return html`
    <section id="mesh" tabindex="-1" aria-labelledby="mesh-title">
      <div class="title">
        <h2 id="mesh-title">Mesh</h2>
        ${map.zones && html`<p class="legend">Only the leader and faults are drawn</p>`}
      </div>
      <div class="card">
        <${Picture} map=${map} />
        <div id="mesh-text" class="facts">
          <p>${map.text}</p>
          ${lines.map((line) => html`<p class="fact"><${Icon} level=${line.level} /><span><b>${line.text}</b> ${line.detail}</span></p>`)}
          ${more}
          ${zones && html`<p class="quiet">Zones: ${zones}.</p>`}
        </div>
      </div>
    </section>`;
});
