// Requests to `ganglion ui`. The session is a cookie and a key; guard.go says why it needs both.

// The key is kept for reloads and other tabs. A browser may forbid storage.
let key = '';
try { key = localStorage.getItem('session') ?? ''; } catch { /* this tab alone has the session */ }

export class Denied extends Error {}

async function request(path, options = {}) {
  let response;
  try {
    response = await fetch(path, { ...options, headers: { 'Ganglion-Session': key } });
  } catch (cause) {
    throw new Error('ganglion ui does not answer', { cause });
  }
  if (response.ok) return response;
  const { message, parted, risks } = await response.json().catch(() => ({ message: response.statusText }));
  throw response.status === 403 ? new Denied(message) : Object.assign(new Error(message), { parted, risks });
}

export const get = async (path, signal) => (await request(path, { signal })).json();

export const post = async (path, body) => (await request(path, { method: 'POST', body: JSON.stringify(body ?? {}) })).json();

// follow calls take with the values of each part of a stream, until the stream ends.
export async function follow(path, signal, take) {
  const reader = (await request(path, { signal })).body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = '', part; !(part = await reader.read()).done;) {
    const lines = (rest + part.value).split('\n');
    rest = lines.pop();
    if (lines.length) take(lines.map((line) => JSON.parse(line)));
  }
}

// openSession trades the code in the address for a session, and takes it out of the history.
export async function openSession() {
  const code = location.hash.slice(1);
  if (!code) return;
  history.replaceState(null, '', '/');
  ({ key } = await post('/session', { code }));
  try { localStorage.setItem('session', key); } catch { /* as above */ }
}
