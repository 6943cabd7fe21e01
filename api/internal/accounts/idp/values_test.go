package idp

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/push/egress"
)

func TestResponseValuesAreLimited(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"keys":[`, strings.Repeat("0,", egress.MaxValues), "0]}")
	}))
	defer s.Close()
	at, c, err := parseConfig(s.URL, DefaultHTTP())
	if err != nil {
		t.Fatal(err)
	}
	defer c.close()
	if _, err := c.get(t.Context(), at, "", maxDocumentBytes); !errors.Is(err, errTooLong) {
		t.Errorf("got %v, want %v", err, errTooLong)
	}
}
