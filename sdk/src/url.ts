// These functions avoid `URL` and `URLSearchParams`, which are incomplete in React Native.

/**
 * Returns an absolute URL without a trailing slash. Throws a `TypeError` if the URL is invalid.
 * @internal
 */
export function absoluteUrl(url: string | URL): string {
  let text = String(url)
  if (!/^https?:\/\//i.test(text) && globalThis.location) text = new URL(text, location.href).href
  if (url === undefined || !/^https?:\/\/[^\s/?#@]+(\/[^?#]*)?$/i.test(text))
    throw new TypeError(
      `Invalid URL "${url}": must start with http:// or https://, and have no credentials or query`,
    )
  return text.replace(/\/+$/, '')
}

/**
 * Encodes parameters as a query string. It omits undefined and empty values.
 * @internal
 */
export function queryString(parameters: [string, string | number | undefined][]): string {
  return parameters
    .filter(([, value]) => value !== undefined && value !== '')
    .map(([name, value]) => `${encodeURIComponent(name)}=${encodeURIComponent(value!)}`)
    .join('&')
}

/**
 * Returns the value of a parameter in the query string or the fragment of a link.
 * @internal
 */
export function parameterOf(link: string, name: string): string | undefined {
  const [, value] = new RegExp(`[?&#]${name}=([^&#]+)`).exec(link) ?? []
  return value && decodeURIComponent(value)
}

/**
 * Returns the account, the page and the token of an emailed link, which leads to a hosted page or to
 * a URI in the application's `branding.links`. The page is undefined for any other link.
 */
export function readEmailLink(link: string): { uuid?: string; page?: string; token?: string } {
  const [fragment, type, user] = /#type=(reset|address|confirm)&user=([\w-]+)&.*/.exec(link) ?? []
  if (fragment) {
    const page = type === 'confirm' ? '_confirm' : 'resetpw'
    return { uuid: user, page, token: parameterOf(fragment, 'token') }
  }
  const [, uuid, page] = /\/users\/([\w-]+)\/(resetpw|_confirm)(?=\?)/.exec(link) ?? []
  return { uuid, page, token: parameterOf(link, 'token') }
}
