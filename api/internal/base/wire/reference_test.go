package wire

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/goldentest"
)

const errorCodesHeader = `# Error codes

<!-- Generated from internal/fault/fault.go by "make reference". Do not edit. -->

An error response has a stable code in its ` + "`error`" + ` field and a message for humans in ` + "`error_description`" + `. Branch on the code, because the message can change.
Responses that can be retried have a ` + "`Retry-After`" + ` header; see [safe retries](../guides/transactions.md). Token endpoints may use another status, as OAuth requires.

| Code | HTTP status | Retry | Meaning |
| --- | --- | --- | --- |
`

// TestErrorCodeReferenceIsCurrent verifies that the error code documentation matches the comments
// in package fault, from which it is generated.
func TestErrorCodeReferenceIsCurrent(t *testing.T) {
	source, err := os.ReadFile("../../../../internal/fault/fault.go")
	if err != nil {
		t.Fatal(err)
	}
	documented := regexp.MustCompile(`Code = "(\w+)" +// (.*)`).FindAllStringSubmatch(string(source), -1)
	if got, want := len(documented), len(allCodes(t)); got != want {
		t.Fatalf("%d of %d error codes have a trailing comment", got, want)
	}
	var page strings.Builder
	page.WriteString(errorCodesHeader)
	for _, m := range documented {
		mapping, _ := mappingFor(fault.Code(m[1]))
		retry := ""
		if mapping.retry > 0 {
			retry = "Yes"
		}
		fmt.Fprintf(&page, "| `%s` | %d | %s | %s%s |\n", m[1], mapping.status, retry, strings.ToUpper(m[2][:1]), m[2][1:])
	}
	goldentest.CompareFile(t, "../../../../docs/reference/error-codes.md", page.String())
}
