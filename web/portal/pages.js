// The pages of the portal, in the order of the menu.

// Data
import { Application } from './application.js'
import { Collection } from './collection.js'
import { Design } from './design.js'

// Application
import { Access } from './access.js'
import { IndexAdvice } from './advice.js'
import { Audit } from './audit.js'
import { Counters } from './counters.js'
import { Email } from './email.js'
import { Functions } from './functions.js'
import { Keys } from './keys.js'
import { SignInMethods } from './methods.js'
import { Push } from './push.js'
import { Secrets } from './secrets.js'
import { ApplicationSettings } from './settings.js'
import { Site } from './site.js'
import { Teams } from './teams.js'
import { Transfer } from './transfer.js'
import { Usage } from './usage.js'
import { Users } from './users.js'
import { Webhooks } from './webhooks.js'

// Server
import { Backups } from './backups.js'
import { Cluster } from './cluster.js'
import { ApplicationLoad } from './load.js'
import { Performance } from './performance.js'
import { Requests } from './requests.js'
import { Security } from './security.js'
import { Account } from './signin.js'
import { SystemTasks, Tasks } from './tasks.js'
import { html } from './ui.js'

const Data = ({ rest: [collection, entity], ...props }) =>
  html`<${Collection} ...${props} collection=${collection} entity=${entity} />`

/**
 * Application pages, keyed by path segment. The menu lists the pages that have a group. Each View
 * receives {path, org, app, rest, query}. If perCollection is set, rest[0] names a collection.
 * Every page has a guide, which is a path below /docs.
 */
export const applicationPages = {
  '': {
    title: 'Overview',
    icon: 'house',
    guide: 'guides/portal#check-an-applications-health',
    View: Application,
  },
  data: { title: 'Data', guide: 'guides/portal#browse-data', View: Data, perCollection: true },
  design: {
    title: 'Design',
    guide: 'guides/portal#design-a-collection',
    View: Design,
    perCollection: true,
  },

  users: {
    title: 'Users',
    icon: 'user',
    group: 'Authentication',
    guide: 'guides/sign-in',
    View: Users,
  },
  teams: {
    title: 'Teams',
    icon: 'users',
    group: 'Authentication',
    guide: 'guides/teams',
    View: Teams,
  },
  'sign-in': {
    title: 'Sign-in methods',
    icon: 'log-in',
    group: 'Authentication',
    guide: 'guides/social-login',
    View: SignInMethods,
  },
  email: {
    title: 'Email',
    icon: 'mail',
    group: 'Authentication',
    guide: 'guides/branding',
    View: Email,
  },
  keys: {
    title: 'API keys',
    icon: 'key-round',
    group: 'Authentication',
    guide: 'guides/api-keys',
    View: Keys,
  },
  access: {
    title: 'Access',
    icon: 'shield',
    group: 'Authentication',
    guide: 'guides/permissions',
    View: Access,
  },

  functions: {
    title: 'Functions',
    icon: 'square-function',
    group: 'Build',
    guide: 'guides/functions',
    View: Functions,
  },
  secrets: {
    title: 'Secrets',
    icon: 'lock',
    group: 'Build',
    guide: 'reference/functions#secrets',
    View: Secrets,
  },
  site: { title: 'Site', icon: 'globe', group: 'Build', guide: 'guides/hosting', View: Site },
  webhooks: {
    title: 'Webhooks',
    icon: 'webhook',
    group: 'Build',
    guide: 'guides/webhooks',
    View: Webhooks,
  },
  push: {
    title: 'Push',
    icon: 'bell',
    group: 'Build',
    guide: 'guides/push-notifications',
    View: Push,
  },

  usage: {
    title: 'Usage and quotas',
    icon: 'hard-drive',
    group: 'Operate',
    guide: 'operations/quotas',
    View: Usage,
  },
  advice: {
    title: 'Index advice',
    icon: 'gauge',
    group: 'Operate',
    guide: 'guides/indexes#find-missing-indexes',
    View: IndexAdvice,
  },
  audit: {
    title: 'Audit log',
    icon: 'scroll-text',
    group: 'Operate',
    guide: 'guides/audit-log',
    View: Audit,
  },
  counters: {
    title: 'Counters',
    icon: 'chart-column',
    group: 'Operate',
    guide: 'guides/counters',
    View: Counters,
  },
  tasks: {
    title: 'Tasks',
    icon: 'list-checks',
    group: 'Operate',
    guide: 'guides/import-export#background-tasks-of-an-application',
    View: Tasks,
  },
  transfer: {
    title: 'Export and import',
    icon: 'arrow-left-right',
    group: 'Operate',
    guide: 'guides/import-export',
    View: Transfer,
  },
  settings: {
    title: 'Settings',
    icon: 'settings-2',
    guide: 'guides/api-keys#client-credentials',
    View: ApplicationSettings,
  },
}

/**
 * Server-wide pages. Their fragments have no leading slash, so they cannot collide with the names
 * of organizations. Each View receives {query, withheld}. The group Server is for the superuser.
 */
export const systemPages = {
  cluster: {
    title: 'Cluster',
    icon: 'server',
    group: 'Server',
    guide: 'operations/nodes',
    View: Cluster,
  },
  applications: {
    title: 'Applications',
    icon: 'hard-drive',
    group: 'Server',
    guide: 'operations/nodes#scale-out',
    View: ApplicationLoad,
  },
  requests: {
    title: 'Requests',
    icon: 'activity',
    group: 'Server',
    guide: 'operations/monitoring#recent-requests',
    View: Requests,
  },
  performance: {
    title: 'Performance',
    icon: 'gauge',
    group: 'Server',
    guide: 'operations/monitoring',
    View: Performance,
  },
  backups: {
    title: 'Backups',
    icon: 'history',
    group: 'Server',
    guide: 'operations/backup',
    View: Backups,
  },
  tasks: {
    title: 'Tasks',
    icon: 'list-checks',
    group: 'Server',
    guide: 'operations/troubleshooting#background-tasks',
    View: SystemTasks,
  },

  account: {
    title: 'Your account',
    icon: 'circle-user',
    group: 'Account',
    guide: 'operations/organizations',
    View: Account,
  },
  security: {
    title: 'Security',
    icon: 'lock',
    group: 'Account',
    guide: 'guides/portal#protect-your-account',
    View: Security,
  },
}

/** The pages that edit a part of a deployment, and what they edit. */
const deployedPages = {
  design: { part: 'config', subject: 'the collections that the project lists' },
  'data/roles': { part: 'config', subject: 'the default roles and those that the project lists' },
  teams: { part: 'config', subject: 'the team settings' },
  'sign-in': { part: 'config', subject: 'the sign-in settings' },
  email: { part: 'config', subject: 'the branding and the email templates' },
  access: { part: 'config', subject: 'roles, rate limits and the setting for new collections' },
  webhooks: { part: 'config', subject: 'the webhooks that the project lists' },
  transfer: { part: 'config', subject: 'settings that an import makes' },
  functions: { part: 'functions', subject: 'the deployed functions' },
  site: { part: 'site', subject: 'the active release' },
}

/** Returns {part, subject} if "trellis deploy" can overwrite what the route's page edits. */
export const deployedBy = ({ page = '', rest = [] }) =>
  deployedPages[page === 'data' ? `data/${rest[0]}` : page]

/** Returns the guide for a route. The pages outside the two tables display organizations. */
export function guideOf({ system = '', app = '', page = '' }) {
  const entry = app ? applicationPages[page] : systemPages[system]
  return (entry ?? { guide: 'operations/organizations' }).guide
}
