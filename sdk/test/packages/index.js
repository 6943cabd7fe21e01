// One deployment that uses popular packages as their documentation shows.
import { createOpenAICompatible } from '@ai-sdk/openai-compatible'
import * as ai from 'ai'
import { AwsClient } from 'aws4fetch'
import { Hono } from 'hono'
import { streamText } from 'hono/streaming'
import * as jose from 'jose'
import { DateTime } from 'luxon'
import OpenAI from 'openai'
import Stripe from 'stripe'
import { action, endpoint, query } from 'trellis'
import { z } from 'zod'

const open = { allow: 'anyone' }

export const pay = action(open, (ctx, { port }) =>
  new Stripe('sk_test_x', { host: '127.0.0.1', port, protocol: 'http' }).paymentIntents.create({
    amount: 500,
    currency: 'eur',
  }),
)

export const webhook = action(open, (ctx, { payload, header }) =>
  new Stripe('sk_test_x').webhooks.constructEventAsync(payload, header, 'whsec_x'),
)

export const chat = action(open, async (ctx, { base }) => {
  const openai = new OpenAI({ apiKey: 'x', baseURL: base })
  const request = { model: 'm', messages: [] }
  const results = [(await openai.chat.completions.create(request)).id]
  for await (const chunk of await openai.chat.completions.create({ ...request, stream: true })) {
    results.push(chunk.id)
    if (chunk.id === 'first') await fetch(`${base}/continue`)
  }
  const file = await openai.files.create({ file: new File(['é'], 'a.txt'), purpose: 'batch' })
  return [...results, file]
})

export const sign = action(open, async (ctx, { alg, signing, verifying, token }) => {
  const { payload } = await jose.jwtVerify(token, await jose.importJWK(verifying, alg))
  return new jose.SignJWT(payload)
    .setProtectedHeader({ alg })
    .sign(await jose.importJWK(signing, alg))
})

export const localTime = query(open, (ctx, args) => {
  const { time, zone } = z.object({ time: z.iso.datetime(), zone: z.string() }).parse(args)
  return DateTime.fromISO(time, { zone }).plus({ days: 1 }).toISO()
})

export const store = action(open, async (ctx, { credentials, url, init }) =>
  (await new AwsClient(credentials).fetch(url, init)).json(),
)

const app = new Hono().post('/:org/:app/_functions/api/:id', async (c) => {
  const { file } = await c.req.parseBody()
  return streamText(c, async (stream) => {
    await stream.write(`${c.req.param('id')} ${file.name} `)
    await stream.pipe(file.stream())
  })
})
export const api = endpoint(open, (ctx, request) => app.fetch(request))

export const answer = endpoint(open, async (ctx, request) => {
  const { baseURL } = await request.json()
  const model = createOpenAICompatible({ name: 'local', baseURL })('m')
  const result = ai.streamText({ model, prompt: 'Hello', abortSignal: request.signal })
  return result.toUIMessageStreamResponse()
})

export const failing = endpoint(open, () => {
  const start = (controller) => controller.enqueue(new Uint8Array(1))
  const pull = () => new Promise((_, reject) => setTimeout(reject, 10, new Error('broken')))
  return new Response(new ReadableStream({ start, pull }))
})

export const guarded = query(open, () => import('node:fs').catch(String))
