import { execFileSync } from 'node:child_process'

/** Returns the path of the browser. Ubuntu 24.04 allows only Chrome to start its sandbox. */
export function chromiumPath() {
  for (const name of ['google-chrome', 'chromium', 'chromium-browser']) {
    try {
      return execFileSync('sh', ['-c', `command -v ${name}`], { encoding: 'utf8' }).trim()
    } catch {} // Try the next name.
  }
  throw new Error('chromium, chromium-browser or google-chrome must be in PATH')
}
