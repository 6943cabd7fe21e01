// Requests of the module http with unusual destinations. They run in a function and in Node.js.
import http from 'node:http'
import https from 'node:https'
import { text } from 'node:stream/consumers'
import url from 'node:url'

/**
 * Returns functions that each start a request. The `valid` ones must behave as in Node.js, and the
 * `others` may also fail. `port` and `otherPort` belong to servers on 127.0.0.1.
 */
export function destinations({ port, otherPort }) {
  const hostname = '127.0.0.1'
  const base = `http://${hostname}:${port}`
  const withOptions = (options) => () => http.request({ hostname, port, ...options })
  const withPath = (path) => withOptions({ path })
  const urlLike = { href: base, protocol: 'http:', hostname, port, pathname: '/a', search: '?b' }
  const valid = [
    ...['/a/b?c=/../d\\e', '//a//b', '/@a', '/...', '/a..', '/..%2Fa', '/a?', ''].map(withPath),
    ...[...'!"$&\'()*+,:;<=>@[]^`{|}~'].map((c) => withPath(`/a/..%2Fb%3F${c}?${c}`)),
    withOptions({ port: `${port}`, auth: 'a:b@c' }),
    withOptions({ hostname: undefined, host: hostname }),
    withOptions({ host: 'other.invalid:1' }),
    withOptions({ port: undefined, defaultPort: otherPort }),
    () => http.request(`http://a%40:b%3A@${hostname}:${port}/a/../b c#d`),
    () => http.request(`${base}/a?b`, { port: otherPort }),
    () => http.request(new URL(`${base}/a?b`), { path: '/c', host: 'other.invalid' }),
    () => http.request(`http://other.invalid:${port}/a`, { hostname }),
    () => http.request(urlLike),
    () => http.request(url.parse(`${base}/a?b#c`)),
    () => http.request(url.urlToHttpOptions(new URL(`http://a:b@${hostname}:${port}/a?b#c`))),
  ]
  const hosts = ['/', '\\', '#', '?', `:${otherPort}/`].map((end) => `${hostname}${end}.invalid`)
  hosts.push(
    `a.invalid@${hostname}`,
    `${hostname}\t`,
    '127.0\n.0.1',
    '127%2e0.0.1',
    `[${hostname}]`,
  )
  const paths = ['/a/../b', '/a/%2e%2E/b', '/a/.%2e', '/./a', '/a/..?b', '/a\\..\\b', '/a#b']
  paths.push('/a?b#c', '/a b', '/.\t./a', '/a\n', '/é', '/€', 'a', '@a', '?a', `${base}/a`)
  const others = [
    ...hosts.map((hostname) => withOptions({ hostname })),
    ...hosts.map((host) => withOptions({ hostname: undefined, host })),
    ...[`${port}a`, `${port}/`, `${port}@a`, port + 0.5].map((port) => withOptions({ port })),
    ...paths.map(withPath),
    withOptions({ hostname: undefined, host: `${hostname}:${otherPort}` }),
    withOptions({ protocol: `http://${hostname}:${otherPort}/` }),
    () => new http.ClientRequest({ protocol: `http://${hostname}:${otherPort}/`, hostname }),
    () => http.request({ hostname, port, agent: new http.Agent({ port: otherPort }) }),
    () => http.request({ hostname, port, agent: new https.Agent() }),
    () => http.request({ hostname, port }, { port: otherPort }),
    () => Object.assign(http.request(base), { path: '/a/../b' }),
  ]
  return { valid, others }
}

/** Sends a request, and returns the body of its response, or null if it fails. */
export const send = (start) =>
  new Promise((resolve, reject) => {
    start()
      .on('response', (response) => resolve(text(response)))
      .on('error', reject)
      .end()
  }).catch(() => null)
