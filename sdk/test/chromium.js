import { execFileSync } from 'node:child_process'

/** Returns the path of the Chromium executable. */
export function chromiumPath() {
  for (const name of ['chromium', 'chromium-browser', 'google-chrome']) {
    try {
      return execFileSync('sh', ['-c', `command -v ${name}`], { encoding: 'utf8' }).trim()
    } catch {} // Try the next name.
  }
  throw new Error('chromium, chromium-browser or google-chrome must be in PATH')
}
