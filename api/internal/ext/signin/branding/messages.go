package branding

import (
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

// checkMessages validates the text of the hosted pages in one language. If it returns an error, it
// also returns the key of the invalid message.
func checkMessages(messages map[string]string) (key string, err error) {
	for _, key := range slices.Sorted(maps.Keys(messages)) {
		if strings.TrimSpace(messages[key]) == "" {
			return key, accounts.BadRequest("must not be empty")
		}
	}
	return "", nil
}
