import { App } from '@trellisdb/client'

export const statuses = {
  open: 'To do',
  started: 'In progress',
  review: 'In review',
  closed: 'Closed',
}
export const priorities = { high: 'High', medium: 'Medium', low: 'Low' }
export const roles = { admin: 'Admin', member: 'Member', viewer: 'Viewer' }

export type Status = keyof typeof statuses

/** An issue. The server sets `number`, `author` and `overdue`. */
export interface Issue {
  team: string
  title: string
  description?: string
  status: Status
  priority: keyof typeof priorities
  assignee?: string
  due?: string
  number?: number
  author?: string
  overdue?: boolean
}

interface Collections {
  issues: Issue
  comments: { team: string; issue: string; text: string; author?: string }
  attachments: { team: string; issue: string }
}

/** Returns the URL of the application to which this site was deployed. */
async function findApplication(): Promise<string> {
  if (import.meta.env.DEV) return 'http://localhost:8080/acme/tracker' // Vite serves the page.
  const response = await fetch('/.well-known/trellis.json')
  if (response.ok) return (await response.json()).url
  const problem = await response.text()
  document.body.textContent = problem
  throw new Error(problem)
}

export const app = new App<Collections>(await findApplication(), {
  nodes: import.meta.env.VITE_TRELLIS_NODES?.split(','),
})

export const issues = app.collection('issues')
export const comments = app.collection('comments')
export const attachments = app.collection('attachments')
