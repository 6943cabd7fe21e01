// Short titles for the menu of the API reference. Most follow from an operation's summary.

/** Titles for the summaries that do not shorten well, keyed by the beginning of the summary. */
export const titles = {
  'Redirects browsers': 'Redirect to the portal or the status',
  'Returns the client library for': 'Get the SDK',
  'Returns the client library and': 'Get the SDK as an npm package',
  'Returns the source map of the client': 'Get the source map of the SDK',
  'Returns the source map of the offline': 'Get the source map of offline.js',
  'Returns the offline': 'Get offline.js',
  'Serves a page or': 'Serve the documentation',
  'Returns 200 while': 'Check readiness',
  'Returns the calling administrator': 'Get the caller and a new token',
  'Updates the properties of an org': 'Update an organization',
  'Serves the form linked from an act': 'Serve the activation form',
  'Serves the form linked from a conf': 'Serve the confirmation form',
  'Submits the form that act': 'Submit the activation form',
  'Submits the form that conf': 'Submit the confirmation form',
  'Serves the page for requesting': 'Serve the “Forgot password” page',
  'Serves the page linked': 'Serve the password reset page',
  'Reports whether the organization req': 'Get the two-factor requirement',
  'Sets whether the organization req': 'Set the two-factor requirement',
  'Lists the queries that examined': 'Get index advice',
  'Returns the display name': 'Get the branding',
  'Replaces the display name': 'Replace the branding',
  'Returns the total size of an app': 'Get the size of an application',
  'Returns the total size of the ent': 'Get the size of collections',
  'Deploys a configuration,': 'Deploy an application',
  'Lists the queued': 'List function calls',
  'Lists the names of the secrets': 'List function secrets',
  'Sets a secret': 'Set a function secret',
  'Exports the results': 'Export the results of a query',
  'Reports how many of each': 'Get the access report',
  'Drops a data': 'Drop a collection',
  'Imports up to': 'Import JSON Lines',
  'Creates an import': 'Create an import',
  'Lists the lines of a file': 'List the errors of an import',
  'Returns the number of bytes that count': "Get a user's storage usage",
  'Reports whether an application is': "Get an application's status",
  'Returns the settings and delivery': 'Get a webhook',
  'Updates, pauses': 'Update a webhook',
  'Resends the activation': 'Resend the activation email',
  'Lists the activities in an admin': "List an administrator's feed",
  'Updates the account of an admin': 'Update an administrator',
  'Reports whether an account has': 'Get the two-factor status',
  'Creates an organization whose': "Create an administrator's organization",
  'Deletes the entities of all': 'Clear an application',
  'Returns the progress of deleting': 'Get the progress of clearing',
  'Lists the running moves': 'List moves',
  'Returns a drained': 'Activate a drained node',
  'Moves the replicas of a node': 'Drain a node',
  'Describes how a partition': 'Plan the repair of a partition',
  'Replaces an application partition': 'Restore a partition',
  'Compares the data of all': 'Verify a partition',
  'Retries a failed cert': 'Retry a certificate order',
  'Starts a task in each partition that moves': 'Move files to the object store',
  'Searches the recent requests': 'Search recent requests',
  'Reports that there are no dup': 'Remove duplicates (no effect)',
  'Has no effect, because the database': 'Set up the database (no effect)',
  'Has no effect, because a node': 'Set up the superuser (no effect)',
  'Always returns 0': 'Get the index queue size',
  'Always fails': 'Not supported',
  'Signs in an application user': 'Sign in',
  'Signs in a user with a token': 'Sign in with an identity provider',
  'Handles the redirect': "Finish a provider's sign-in",
  'Receives the form_post': "Receive a provider's form",
  'Returns the changes to the results': 'Subscribe to several queries',
  'Returns the changes to the result of': 'Subscribe to a query',
  'Creates a team': 'Create a team',
  'Returns a team': 'Get a team',
  'Merges the body into a team': 'Update a team',
  'Lists the profiles of a team': "List a team's members",
  'Sends a push': 'Send a push notification',
  'Downloads all data of the app': 'Export an application',
  'Lists the names and titles of the roles': 'List role names',
  'Turns the calling anon': 'Upgrade an anonymous user',
  "Exports or imports a user's": 'Export or import a password hash',
  "Sends a user's PIN": 'Email a PIN',
  'Deletes one page': 'Delete entities by query',
  'Lists entities,': 'Query entities',
  'Merges the body into each': 'Update entities by query',
  'Merges the body into an entity': 'Update an entity',
  'Returns an entity by': 'Get an entity',
  'Returns an entity without': 'Upload a file with POST',
  'Deletes an entity and': 'Delete an entity',
  'Runs up to': 'Run a batch',
  'Starts a background job that deletes': 'Clear a collection',
  'Returns the progress of a job that clears': 'Get the progress of clearing',
  'Returns short-lived': 'Sign file URLs',
  'Reports whether permissions': 'Try permissions and rules',
  'Replaces the settings included': "Update a collection's settings",
  "Downloads an entity's file or": 'Download a file',
  "Deletes an entity's file": 'Delete a file',
  'Lists the sources of the conn': 'List incoming connections',
  'Lists the targets of an': 'List outgoing connections',
  'Creates an entity and connects': 'Create and connect an entity',
}

const maxLength = 40
const lastPhrase = /(.*) (?:and|as|at|by|for|from|if|in|of|on|or|that|to|while|with) .*/

/** Shortens a summary such as "Lists API keys, without the keys themselves" to "List API keys". */
export function titleOf(summary) {
  const key = Object.keys(titles).find((beginning) => summary.startsWith(beginning))
  if (key) return titles[key]
  let title = summary
    .replace(/[,;] .*/, '')
    .replace(/^Creates an entity and adds it to the (\w+)s of/, 'Create a $1 for')
    .replace(/ (?:an existing|an) entity (to|from) the (\w+)s of/, ' a $2 $1')
    .replace(' to the activities of', ' to')
    .replace(/^Returns/, 'Get')
    .replace(/^(\w+)ies\b/, '$1y')
    .replace(/^(\w+(?:ss|ch|x))es\b|^(\w+)s\b/, '$1$2')
  while (title.length > maxLength && lastPhrase.test(title)) title = title.replace(lastPhrase, '$1')
  return title
}
