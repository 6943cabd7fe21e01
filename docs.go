package trellis

import "embed"

// documentation holds the files that the server renders at /docs. This package embeds them because
// it is at the top of the import graph, so editing a page recompiles no part of the server.
//
// No pattern may match the whole directory of an example, which can contain installed packages,
// build output and credentials.
//
//go:embed README.md CHANGELOG.md CONTRIBUTING.md SECURITY.md LICENSE
//go:embed sdk/README.md bench/README.md
//go:embed docs/*.md docs/*.png docs/*.svg docs/*/*.md docs/*/*.svg
//go:embed docs/install docs/monitoring docs/operations/runbooks
//go:embed examples/*.html examples/*/README.md examples/*/trellis.yaml
//go:embed examples/*/src examples/tracker/functions/index.ts
//go:embed examples/chat/functions/index.ts examples/chat/public/app.js
var documentation embed.FS
