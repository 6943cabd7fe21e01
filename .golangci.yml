# Configuration for golangci-lint v2. Package layering is enforced by cmd/trellis/layers_test.go.
version: "2"

run:
  timeout: 20m
  tests: true
  build-tags: [alerts, browser, corpus, e2e, proxies]

linters:
  default: none
  enable:
    - bodyclose
    - copyloopvar
    - errcheck
    - errorlint
    - forbidigo
    - gocritic
    - govet
    - ineffassign
    - lll
    - misspell
    - nolintlint
    - revive
    - staticcheck
    - unconvert
    - unused
  settings:
    errcheck:
      check-type-assertions: false
      exclude-functions:
        # After read-only use, Close reports no errors that the reads have not already reported.
        - (*os.File).Close
        - (net.Conn).Close
        - (io.Closer).Close
        - (io.ReadCloser).Close
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
    forbidigo:
      forbid:
        - pattern: ^strings\.ToLower$
          msg: use casefold.String, because stored names must not depend on Go's version of Unicode
    gocritic:
      disabled-checks:
        - ifElseChain # an if-else chain is clearer than a switch for unrelated conditions
        - singleCaseSwitch
        - mapKey # some test table keys contain whitespace intentionally
    govet:
      enable:
        - nilness
        - unusedwrite
    lll:
      line-length: 100 # applies only to comment lines; see the exclusions
    misspell:
      locale: US
      ignore-rules: [cancelled, cancellable, dialled] # released API values and metric names
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      confidence: 0.8
      rules:
        - name: blank-imports
        - name: context-as-argument
        - name: dot-imports
        - name: error-return
        - name: error-naming
        - name: error-strings
        - name: errorf
        - name: exported
        - name: increment-decrement
        - name: line-length-limit
          arguments: [220]
        - name: package-comments
        - name: range
        - name: receiver-naming
        - name: time-naming
        - name: unexported-return
        - name: var-declaration
    staticcheck:
      checks:
        - all
        - -ST1000 # package comments are checked by revive and layers_test.go
        - -QF* # style suggestions, not bugs
  exclusions:
    generated: strict
    rules:
      - linters: [misspell] # benchmark data stays the same, so that results remain comparable
        path: ^bench/internal/data/|^raftfsm/bench_test\.go$
      - linters: [forbidigo] # applies only to the packages that resolve names
        path-except: ^api/internal/(base/(auth|directory|inflect)|usergrid/(management|roles))/
      - linters: [lll]
        source: '^\s*([^/\s]|//\t)'
      - linters: [revive] # string literals are not split, so that they can be searched
        text: line-length-limit
        source: '["`]'
      - path: _test\.go
        linters:
          - bodyclose
          - errcheck
          - forbidigo
      - path: _test\.go
        linters: [revive]
        text: exported

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
