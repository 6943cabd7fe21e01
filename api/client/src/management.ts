import { App } from './app.js'
import { Client, addresses, memory, type Options } from './client.js'
import type { Properties } from './collection.js'
import type { RequestOptions } from './transport.js'

/** An administrator. */
export interface Admin {
  uuid: string
  username: string
  name: string
  email: string
  [property: string]: any
}

/** An organisation with its first administrator. */
export interface NewOrganization {
  organization: string
  username: string
  name: string
  email: string
  password: string
}

/**
 * What administrators do: organisations and applications.
 *
 *     const management = new Management('https://api.example.com')
 *     await management.signIn('dana', 's3same')
 *     await management.createApplication('acme', { name: 'todo', access: 'owner' })
 */
export class Management extends Client<Admin> {
  readonly #server: string
  readonly #options: Options

  constructor(server: string, options: Options = {}) {
    const url = new URL(server, globalThis.location?.href).href.replace(/\/+$/, '')
    super(addresses(url, '/management', options.nodes), options)
    this.#server = url
    this.#options = options
  }

  /** Makes an organisation, and signs its owner in. It comes with an application called `sandbox`, which anybody may use. */
  async createOrganization(organization: NewOrganization, options?: RequestOptions): Promise<Admin> {
    await this.request('POST', '/orgs', organization, options)
    return this.signIn(organization.username, organization.password)
  }

  /** The names of the organisations of the administrator who is signed in. */
  async organizations(options?: RequestOptions): Promise<string[]> {
    return Object.keys((await this.request('GET', `/users/${this.user?.uuid ?? 'me'}/orgs`, undefined, options)).data)
  }

  /** Deletes an organization with all its applications. It can be restored for as long as the server keeps it. */
  async deleteOrganization(organization: string, options?: RequestOptions): Promise<void> {
    const query = { confirm_organization_identifier: organization }
    await this.request('DELETE', `/orgs/${encodeURIComponent(organization)}`, undefined, { ...options, query })
  }

  /** Restores a deleted organization. It gets a new client secret. */
  async restoreOrganization(organization: string, options?: RequestOptions): Promise<void> {
    await this.request('POST', `/orgs/${encodeURIComponent(organization)}/restore`, undefined, options)
  }

  /** Makes an application. With the access `owner` its users see only what is theirs; that is the one for pages in a browser. */
  async createApplication(organization: string, application: { name: string; access?: 'owner' | 'open' }, options?: RequestOptions): Promise<App> {
    await this.request('POST', `/orgs/${encodeURIComponent(organization)}/apps`, application, options)
    return this.app(organization, application.name)
  }

  /** The names of the applications of an organisation. */
  async applications(organization: string, options?: RequestOptions): Promise<string[]> {
    const { data } = await this.request('GET', `/orgs/${encodeURIComponent(organization)}/apps`, undefined, options)
    return Object.keys(data).map(name => name.slice(name.indexOf('/') + 1))
  }

  /** Deletes an application. It can be restored for as long as the server keeps it. */
  async deleteApplication(organization: string, application: string, options?: RequestOptions): Promise<void> {
    const query = { confirm_application_identifier: application }
    await this.request('DELETE', `/orgs/${encodeURIComponent(organization)}/apps/${encodeURIComponent(application)}`, undefined, { ...options, query })
  }

  /** An application in the hands of the administrator who is signed in: he may do everything in it. */
  app(organization: string, application: string): App {
    // Its store is its own: a user of the application may be signed in on this page, too.
    return new App(`${this.#server}/${encodeURIComponent(organization)}/${encodeURIComponent(application)}`, {
      ...this.#options, store: memory(), token: () => this.token,
    })
  }

  /**
   * Replaces the named settings of a collection, such as its rules, and returns all settings. `null` removes a setting. In an `owner`
   * application, a missing rule becomes `false`, except that a missing `create` copies `update`.
   */
  async configure(organization: string, application: string, collection: string, settings: Properties): Promise<Properties> {
    return (await this.app(organization, application).request('PUT', `/${encodeURIComponent(collection)}/_settings`, settings)).data
  }
}
