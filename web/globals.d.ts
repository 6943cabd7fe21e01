// JSON source text access, which TypeScript does not declare yet and some browsers lack.
interface JSON {
  parse(text: string, reviver: (key: string, value: any, context?: { source?: string }) => any): any
  rawJSON?(text: string): object
  isRawJSON?(value: unknown): boolean
}
