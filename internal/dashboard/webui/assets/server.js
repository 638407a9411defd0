// Requests to `ganglion ui`. The session is a cookie and a key; auth.go says why it needs both.

// The key is kept for reloads and other tabs. A browser may forbid storage.
let key = '';
try { key = localStorage.getItem('session') ?? ''; } catch { /* this tab alone has the session */ }

// The time between two attempts to read, and the time limits of a change, in milliseconds.
export const retryAfter = 2000;
const pingTimeout = 10000;
const changeTimeout = 30000;

// A stream counts as broken after this many milliseconds without a message, which is six heartbeats; see stream.go.
const silenceTimeout = 60000;

const tooLate = 'no answer came in time';

export class Denied extends Error {}

// request returns the answer as a value. Its error is `transient` if the same request may succeed later.
async function request(path, options = {}) {
  let response;
  let answer;
  try {
    response = await fetch(path, { ...options, headers: { 'Ganglion-Session': key } });
    answer = await (response.ok ? response.json() : response.json().catch(() => ({ message: response.statusText })));
  } catch (cause) {
    const message = cause.name === 'TimeoutError' ? tooLate : 'ganglion ui does not answer';
    throw Object.assign(new Error(message, { cause }), { transient: true, unanswered: true });
  }
  if (response.ok) return answer;
  const { message, parted, risks } = answer;
  throw response.status === 403 ? new Denied(message) : Object.assign(new Error(message), { parted, risks, transient: response.status >= 500 });
}

// A browser has six connections for all tabs, and a query holds one while the agent hangs. So the
// queries of all tabs share four locks, which leaves two connections for changes and new tabs.
const queryLocks = 4;
let queries = Math.floor(Math.random() * queryLocks);

export const get = (path, signal) => navigator.locks.request(`query-${queries++ % queryLocks}`, { signal }, () => request(path, { signal }));

const send = (path, body, signal) => request(path, { method: 'POST', body: JSON.stringify(body ?? {}), signal });

const ping = () => request('/ping', { signal: AbortSignal.timeout(pingTimeout) });

// post changes the mesh now or never. It sends nothing unless the agent has just answered, because a
// request would wait in the socket of a process that hangs, and run whenever that process goes on.
// verify is optional, and throws if the change must not be sent.
export async function post(path, body, verify) {
  try {
    await ping();
    await verify?.(AbortSignal.timeout(changeTimeout));
  } catch (error) {
    throw new Error(`Nothing was changed: ${error.name === 'TimeoutError' ? tooLate : error.message}.`);
  }
  return send(path, body, AbortSignal.timeout(changeTimeout)).catch((error) => {
    throw error.unanswered ? new Error(`It may or may not have happened: ${error.message}. Look before you try again.`) : error;
  });
}

// readSocket calls take with the values of each part of a stream, until the socket closes or falls silent. stream.go has the format.
async function readSocket(path, signal, take) {
  const socket = new WebSocket(`ws://${location.host}${path}`, key || []);
  socket.binaryType = 'arraybuffer';
  const close = () => socket.readyState === WebSocket.OPEN && socket.close();
  signal.addEventListener('abort', close);
  socket.onopen = () => signal.aborted && close();
  let silence;
  const reader = new ReadableStream({
    start(bytes) {
      const awaitMessage = () => {
        clearTimeout(silence);
        silence = setTimeout(() => { socket.close(); bytes.error(); }, silenceTimeout);
      };
      awaitMessage();
      socket.onmessage = ({ data }) => {
        awaitMessage();
        if (data.byteLength) bytes.enqueue(new Uint8Array(data));
      };
      socket.onclose = () => bytes.error();
    },
  }).pipeThrough(new DecompressionStream('gzip')).pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = '', part; (part = await reader.read().catch(() => null)) && !signal.aborted;) {
    const lines = (rest + part.value).split('\n');
    rest = lines.pop();
    if (lines.length) take(lines.map((line) => JSON.parse(line)));
  }
  clearTimeout(silence);
  signal.removeEventListener('abort', close);
  close();
}

// follow reads a stream, and connects again after each break, until the returned function is called.
// take gets the new values, and whether the stream begins anew with them. broke gets a refusal, if any.
export function follow(path, take, broke) {
  const stop = new AbortController();
  (async () => {
    while (!stop.signal.aborted) {
      let parts = 0;
      await readSocket(path, stop.signal, (values) => take(values, parts++ === 0));
      // A page cannot see why a socket was refused, so it asks with a plain request.
      const error = parts || stop.signal.aborted ? undefined : await ping().catch((e) => e);
      if (stop.signal.aborted) return;
      broke(error instanceof Denied ? error.message : undefined);
      if (error instanceof Denied) return;
      await new Promise((resume) => { setTimeout(resume, retryAfter); });
    }
  })();
  return () => stop.abort();
}

// openSession trades the code in the address for a session, and takes it out of the history.
export async function openSession() {
  const code = location.hash.slice(1);
  if (!code) return;
  history.replaceState(null, '', '/');
  ({ key } = await send('/session', { code }));
  try { localStorage.setItem('session', key); } catch { /* as above */ }
}
