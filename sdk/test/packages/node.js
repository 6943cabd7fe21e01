// One deployment with packages that need the modules or globals of Node.js.
import sendgrid from '@sendgrid/mail'
import { WebClient } from '@slack/web-api'
import { randomBytes } from 'crypto'
import { readFileSync } from 'fs'
import jwt from 'jsonwebtoken'
import http from 'node:http'
import { text } from 'node:stream/consumers'
import { action, query } from 'trellis'
import * as webpush from 'web-push'
import { cases } from './builtins.js'
import { destinations, send } from './destinations.js'

const open = { allow: 'anyone' }

export const builtin = query(open, (ctx, { name, input }) => cases[name](input))

export const token = query(open, (ctx, { algorithm, signing, verifying, token }) => {
  const { sub } = jwt.verify(token, verifying, { algorithms: [algorithm] })
  return jwt.sign({ sub }, signing, { algorithm, expiresIn: '5m' })
})

export const email = action(open, async (ctx, { base, message }) => {
  sendgrid.setApiKey('SG.x')
  sendgrid.client.setDefaultRequest('baseUrl', base)
  const [response] = await sendgrid.send(message)
  return response.body
})

export const slack = action(open, (ctx, { base }) =>
  new WebClient('xoxb-x', { slackApiUrl: base }).chat.postMessage({ channel: 'C1', text: 'é' }),
)

export const push = action(open, async (ctx, { subscription, payload }) => {
  const { publicKey, privateKey } = webpush.generateVAPIDKeys()
  webpush.setVapidDetails('mailto:ana@example.com', publicKey, privateKey)
  const { body } = await webpush.sendNotification(subscription, payload)
  return { publicKey, request: JSON.parse(body) }
})

export const get = action(open, (ctx, { url, options }) =>
  new Promise((resolve, reject) => {
    const request = http.get(url, options, (response) => resolve(text(response)))
    request.on('error', reject).on('timeout', () => request.destroy(new Error('timed out')))
  }).catch(String),
)

export const sendAll = action(open, (ctx, { ports, group }) =>
  Promise.all(destinations(ports)[group].map(send)),
)

export const random = query(open, () => randomBytes(16).toString('hex'))

export const readFile = query(open, () => Promise.try(readFileSync, '/etc/passwd').catch(String))
