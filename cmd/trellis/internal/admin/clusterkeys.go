package admin

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/server"
)

// printResealed prints whether an old key can be removed, and the key that each node encrypts with.
func printResealed(w io.Writer, v *server.ClusterView) {
	if v.Resealed {
		fmt.Fprintln(w, "resealed: true (no stored secret needs another key)")
	} else if v.ResealPending != "" { // Releases before 0.3 do not report the state.
		fmt.Fprintf(w, "resealed: false (%s); during a key rotation, keep the old key\n", v.ResealPending)
	}
	nodes := map[string][]string{}
	for _, n := range v.Nodes {
		if n.KeyID != "" {
			nodes[n.KeyID] = append(nodes[n.KeyID], n.Name)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(nodes)) {
		fmt.Fprintf(w, "  encrypting with key %s: %s\n", id, strings.Join(nodes[id], ", "))
	}
	if v.ResealError != "" {
		fmt.Fprintf(w, "  %s\n  See docs/operations/runbooks/key-rotation-is-incomplete.md.\n", v.ResealError)
	}
}
