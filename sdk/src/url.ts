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
