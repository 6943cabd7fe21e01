// The parts of CodeMirror that build.js bundles into portal/lib/codemirror.js.
export { autocompletion } from '@codemirror/autocomplete'
export { history, historyKeymap, standardKeymap } from '@codemirror/commands'
export { StreamLanguage, syntaxHighlighting } from '@codemirror/language'
export { Compartment, Transaction } from '@codemirror/state'
export { EditorView, keymap, placeholder } from '@codemirror/view'
export { classHighlighter } from '@lezer/highlight'
