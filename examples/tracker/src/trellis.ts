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

const {
  TRELLIS_URL = 'http://localhost:8080',
  TRELLIS_ORG = 'acme',
  TRELLIS_APP = 'tracker',
  VITE_TRELLIS_NODES,
} = import.meta.env

export const app = new App<Collections>(`${TRELLIS_URL}/${TRELLIS_ORG}/${TRELLIS_APP}`, {
  nodes: VITE_TRELLIS_NODES?.split(','),
})

export const issues = app.collection('issues')
export const comments = app.collection('comments')
export const attachments = app.collection('attachments')
