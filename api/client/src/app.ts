import { Batch } from './batch.js'
import { Client, addresses, type Options } from './client.js'
import { Collection, type Entity, type Properties } from './collection.js'
import { Feed } from './live.js'
import type { RequestOptions } from './transport.js'

/** A user of an application. */
export interface UserProperties {
  username: string
  email?: string
  /** Whether `email` is verified. Changing the address resets it. */
  confirmed?: boolean
  name?: string
  picture?: string
  [property: string]: any
}
export type User = Entity<UserProperties>

/**
 * An application: its users, and its collections.
 *
 *     const app = new App('https://api.example.com/acme/todo')
 *     const todos = app.collection('todos')
 *
 * `trellis types` prints the types of its collections. With `new App<Collections>(…)` each collection has its own.
 */
export class App<C extends { [N in keyof C]: object } = {}> extends Client<User> {
  #feed: Feed | undefined

  /** `address` is that of a server, of the organisation and of the application. In a browser it can be a path, such as `/acme/todo`. */
  constructor(address: string, options: Options = {}) {
    const url = new URL(address, globalThis.location?.href)
    const [, before, path] = /^(.*?)(\/[^/]+\/[^/]+)\/*$/.exec(url.pathname) ?? []
    if (!path) throw new TypeError(`${address} is not the address of an application: https://SERVER/ORGANISATION/APPLICATION`)
    super(addresses(url.origin + before, path, options.nodes), options)
  }

  /** The entities of one kind. It need not exist: it comes into being with its first entity. */
  collection<N extends keyof C & string>(name: N): Collection<C[N]>
  collection<T extends object = Properties>(name: string): Collection<T>
  collection<T extends object>(name: string): Collection<T> {
    return new Collection<T>(this, name)
  }

  /** The users. `users.get('me')` is who is signed in. */
  get users(): Collection<UserProperties> {
    return new Collection<UserProperties>(this, 'users')
  }

  /**
   * Makes a user, and signs him in. Without a `username` the `email` is it. If something has to happen first, such as a click in a mail,
   * he is returned with `activated: false`.
   */
  async signUp(user: Partial<UserProperties> & { password: string }, options?: RequestOptions): Promise<User> {
    const { username = user.email, password } = user
    if (!username || !password) throw new TypeError('signUp needs a username or an email, and a password') // the server makes users without a password, too
    const [made]: User[] = (await this.send('POST', '/users', { ...options, body: { ...user, username }, guest: true })).entities // users may not make others
    return made!.activated === false ? made! : this.signIn(username, password)
  }

  /** Begins changes that happen together, or not at all. */
  batch(): Batch {
    return new Batch(this)
  }

  /** @internal */
  listen(path: string, query: string, callback: (entities: Entity[]) => void, onError?: (error: Error) => void): () => void {
    return (this.#feed ??= new Feed(this)).add(path, query, callback, onError)
  }
}
