// A code editor with syntax highlighting and completion.

import * as cm from 'codemirror'
import { html, useLayoutEffect, useRef } from './ui.js'
/** @import { Ref } from './ui.js' */

/** Defines a language by patterns, keyed by token type. The first matching pattern applies. */
function defineLanguage(patterns) {
  return cm.StreamLanguage.define({
    token(stream) {
      for (const [type, pattern] of Object.entries(patterns)) if (stream.match(pattern)) return type
      stream.next()
      return null
    },
  })
}

const number = /^-?\d+(\.\d+)?(e[+-]?\d+)?/i
const languages = {
  rule: defineLanguage({
    string: /^'(\\.|[^'\\])*'?/,
    variableName: /^\$\{[^}]*\}?/,
    keyword: /^(and|or|not|in|select|from|where|is|contains|within|near|of|eq|[lg]te?)(?![\w.-])/i,
    atom: /^(true|false|null)(?![\w.-])/i,
    number,
    propertyName: /^([\p{L}_][\p{L}\d_.-]*|"(\\.|[^"\\])*"?)/u,
  }),
  json: defineLanguage({
    propertyName: /^"(\\.|[^"\\])*"(?=\s*:)/,
    string: /^"(\\.|[^"\\])*"?/,
    atom: /^(true|false|null)/,
    number,
  }),
  text: defineLanguage({ variableName: /^(\$\{[^}]*\}|\{\{.*?\}\})/ }),
}

const configuration = new cm.Compartment()

/**
 * An editor for value, which calls onChange with the text after each edit. The language is 'rule',
 * 'json' or 'text', and completions is a list of {label, detail}, or a function that returns one for
 * the text before the current word. The Tab key moves the focus.
 */
export function CodeEditor({ value, onChange, label, language, completions, placeholder }) {
  /** @type {Ref<HTMLDivElement>} */
  const parent = useRef()
  /** @type {Ref<ReturnType<typeof createView>>} */
  const view = useRef()
  /** @type {Ref<{onChange: (text: string) => void, completions: unknown}>} */
  const latest = useRef()
  latest.current = { onChange, completions }
  useLayoutEffect(() => {
    view.current = createView(parent.current, latest)
    return () => view.current.destroy()
  }, [])
  useLayoutEffect(() => {
    const effects = configuration.reconfigure([
      languages[language ?? 'text'],
      cm.EditorView.contentAttributes.of({ 'aria-label': label }),
      placeholder ? cm.placeholder(placeholder) : [],
    ])
    view.current.dispatch({ effects })
  }, [label, language, placeholder])
  useLayoutEffect(() => {
    const { doc } = view.current.state
    if (doc.toString() === (value ?? '')) return
    view.current.dispatch({
      changes: { from: 0, to: doc.length, insert: value ?? '' },
      annotations: [cm.Transaction.remote.of(true), cm.Transaction.addToHistory.of(false)],
    })
  }, [value])
  return html`<div class="editor" ref=${parent} />`
}

/** Creates an empty editor. latest is a ref to the current onChange and completions. */
function createView(parent, latest) {
  const complete = (context) => {
    const word = context.matchBefore(/[\w.:${-]*/)
    if (!word.text && !context.explicit) return null
    const { completions = [] } = latest.current
    const options = Array.isArray(completions)
      ? completions
      : completions(context.state.sliceDoc(0, word.from))
    return { from: word.from, options }
  }
  const isEdit = (change) => change.docChanged && !change.annotation(cm.Transaction.remote)
  return new cm.EditorView({
    parent,
    extensions: [
      configuration.of([]),
      cm.EditorView.cspNonce.of(document.querySelector('script').nonce),
      cm.EditorView.lineWrapping,
      cm.history(),
      cm.keymap.of([...cm.standardKeymap, ...cm.historyKeymap]),
      cm.syntaxHighlighting(cm.classHighlighter),
      cm.autocompletion({ override: [complete], icons: false }),
      cm.EditorView.updateListener.of(({ transactions, state }) => {
        if (transactions.some(isEdit)) latest.current.onChange(state.doc.toString())
      }),
    ],
  })
}
