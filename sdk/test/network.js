// Proxies the nodes of a cluster, to record a browser's requests and to inject network faults.
import { once } from 'node:events'
import http from 'node:http'
import { pipeline } from 'node:stream'

/** Starts one proxy for each URL. The proxies stop when the test `t` finishes. */
export async function startNetwork(t, targets) {
  const network = {
    urls: [],
    /** The forwarded requests, in order of arrival. */
    requests: [],
    /** The number of requests that have failed because the network was down. */
    blocked: 0,
    isDown: false,
    /** Receives each successful request. If it resolves to true, the response is lost. */
    losesResponse: async () => false,
    disconnect() {
      network.isDown = true
      for (const server of servers) server.closeAllConnections()
    },
  }

  async function forward(target, request, response) {
    const { method, url, headers } = request
    const body = Buffer.concat(await request.toArray())
    if (network.isDown) {
      network.blocked++
      return response.destroy()
    }
    const record = { method, url, headers, body: String(body) }
    network.requests.push(record)
    const outgoing = http.request(target + url, { method, headers }).end(body)
    outgoing.on('error', () => response.destroy())
    const [incoming] = await once(outgoing, 'response')
    const isLost = incoming.statusCode === 200 && (await network.losesResponse(record))
    // Chromium would repeat the request by itself if the connection closed before the headers.
    response.writeHead(incoming.statusCode, incoming.headers).flushHeaders()
    if (!isLost && !response.destroyed) return pipeline(incoming, response, () => {})
    incoming.destroy()
    response.socket?.end()
  }

  const servers = targets.map((target) =>
    http.createServer((request, response) =>
      forward(target, request, response).catch(() => response.destroy()),
    ),
  )
  for (const server of servers) {
    await once(server.listen(0, '127.0.0.1'), 'listening')
    t.after(() => server.close().closeAllConnections())
    network.urls.push(`http://127.0.0.1:${server.address().port}`)
  }
  return network
}
