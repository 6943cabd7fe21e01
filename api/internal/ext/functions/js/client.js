// In the program for actions and endpoints, the complete client library replaces this module.
export { pattern, property, ql, vector } from 'trellis:sdk'
