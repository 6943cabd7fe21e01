import { setUpOrganizationAt } from '../organization.js'

/** Creates an organization on the nodes listed in the page's `node` query parameters. */
export const setUpOrganization = () =>
  setUpOrganizationAt(new URLSearchParams(location.search).getAll('node'))
