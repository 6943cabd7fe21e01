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
 */
export const applicationPages = {
  '': { title: 'Overview', icon: 'house', View: Application },
  data: { title: 'Data', View: Data, perCollection: true },
  design: { title: 'Design', View: Design, perCollection: true },

  users: { title: 'Users', icon: 'user', group: 'Authentication', View: Users },
  teams: { title: 'Teams', icon: 'users', group: 'Authentication', View: Teams },
  'sign-in': {
    title: 'Sign-in methods',
    icon: 'log-in',
    group: 'Authentication',
    View: SignInMethods,
  },
  email: { title: 'Email', icon: 'mail', group: 'Authentication', View: Email },
  keys: { title: 'API keys', icon: 'key-round', group: 'Authentication', View: Keys },
  access: { title: 'Access', icon: 'shield', group: 'Authentication', View: Access },

  functions: { title: 'Functions', icon: 'square-function', group: 'Build', View: Functions },
  secrets: { title: 'Secrets', icon: 'lock', group: 'Build', View: Secrets },
  site: { title: 'Site', icon: 'globe', group: 'Build', View: Site },
  webhooks: { title: 'Webhooks', icon: 'webhook', group: 'Build', View: Webhooks },
  push: { title: 'Push', icon: 'bell', group: 'Build', View: Push },

  usage: { title: 'Usage and quotas', icon: 'hard-drive', group: 'Operate', View: Usage },
  advice: { title: 'Index advice', icon: 'gauge', group: 'Operate', View: IndexAdvice },
  audit: { title: 'Audit log', icon: 'scroll-text', group: 'Operate', View: Audit },
  counters: { title: 'Counters', icon: 'chart-column', group: 'Operate', View: Counters },
  tasks: { title: 'Tasks', icon: 'list-checks', group: 'Operate', View: Tasks },
  transfer: {
    title: 'Export and import',
    icon: 'arrow-left-right',
    group: 'Operate',
    View: Transfer,
  },
}

/**
 * Server-wide pages. Their fragments have no leading slash, so they cannot collide with the names
 * of organizations. Each View receives {query, withheld}. The group Server is for the superuser.
 */
export const systemPages = {
  cluster: { title: 'Cluster', icon: 'server', group: 'Server', View: Cluster },
  applications: {
    title: 'Applications',
    icon: 'hard-drive',
    group: 'Server',
    View: ApplicationLoad,
  },
  requests: { title: 'Requests', icon: 'activity', group: 'Server', View: Requests },
  performance: { title: 'Performance', icon: 'gauge', group: 'Server', View: Performance },
  backups: { title: 'Backups', icon: 'history', group: 'Server', View: Backups },
  tasks: { title: 'Tasks', icon: 'list-checks', group: 'Server', View: SystemTasks },

  account: { title: 'Your account', icon: 'circle-user', group: 'Account', View: Account },
  security: { title: 'Security', icon: 'lock', group: 'Account', View: Security },
}
