package branding

import (
	"maps"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
)

// showMessages returns the English text of the hosted pages.
func showMessages(*route.Call) (*wire.Response, error) {
	return wire.Management("get hosted page messages").Field("data", pages.Catalog()), nil
}

// checkMessages validates the text of the hosted pages in one language. If it returns an error, it
// also returns the key of the invalid message.
func checkMessages(messages map[string]string) (key string, err error) {
	for _, key := range slices.Sorted(maps.Keys(messages)) {
		if err := pages.CheckTranslation(key, messages[key]); err != nil {
			return key, err
		}
	}
	return "", nil
}
