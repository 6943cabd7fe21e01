// Each export of this file is a function that runs on the server.
import { query } from 'trellis'

export const hello = query({ allow: 'anyone' }, (ctx) => {
  return `Hello, ${ctx.user?.username ?? 'world'}!`
})
