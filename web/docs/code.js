// Syntax highlighting and copy buttons for code blocks.

import hljs from 'highlight.js'
import { element } from './ui.js'

hljs.registerAliases(['vue', 'svelte'], { languageName: 'xml' })

// The highlighter escapes its input, so the policy cannot be used to insert other markup.
const rules = { createHTML: (text, language) => hljs.highlight(text, { language }).value }
const policy = globalThis.trustedTypes?.createPolicy('highlight', rules) ?? rules

const highlight = (text, language, className = '') =>
  hljs.getLanguage(language)
    ? element('span', { className, innerHTML: policy.createHTML(text, language) })
    : element('span', { className }, text)

// A command in a terminal session. It continues past the end of a line within a here document or
// quotes, and after a backslash, a pipe or "&&".
const command =
  /^\$ ((?:<<-? ?['"]?(\w+)[^]*?^\2$| #.*|'[^']*'|"(?:\\[^]|[^"\\])*"|\\[^]|(?:\||&&)\n|.)*)/m

/** Highlights a code element and adds a button that copies it, without prompts and output. */
export function enhanceCode(code) {
  const language = code.className.replace('language-', '')
  let text = code.textContent
  if (language === 'console' && command.test(text)) {
    const parts = text.split(command) // Repeats: output, command, delimiter of a here document.
    code.replaceChildren()
    parts.forEach((part, i) => {
      if (i % 3 === 0) code.append(element('samp', {}, part))
      if (i % 3 === 1) code.append(highlight(part, 'bash', 'command'))
    })
    text = parts.filter((_, i) => i % 3 === 1).join('\n')
  } else {
    code.replaceChildren(highlight(text, language))
  }
  const button = element('button', { ariaLive: 'polite' }, 'Copy')
  button.onclick = async () => {
    button.textContent = (await copy(text.trimEnd())) ? 'Copied' : 'Failed to copy'
    setTimeout(() => (button.textContent = 'Copy'), 2000)
  }
  code.tabIndex = 0
  code.parentElement.dataset.language = { console: 'terminal', sh: 'shell' }[language] ?? language
  code.before(button)
}

/** Copies text to the clipboard, and reports whether it succeeded. */
async function copy(text) {
  try {
    await navigator.clipboard.writeText(text)
    return true
  } catch {
    // The Clipboard API is missing if another machine serves the page without TLS.
    document.oncopy = (event) => {
      event.clipboardData.setData('text/plain', text)
      event.preventDefault()
    }
    const copied = document.execCommand('copy')
    document.oncopy = null
    return copied
  }
}
