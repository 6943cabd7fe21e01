package storage

import (
	"fmt"
	"strings"
)

// maxRejectionBytes is the maximum length of the reason for a rejection.
const maxRejectionBytes = 4 << 10

// Reject durably records why no node may start on this data directory.
func (s *Store) Reject(reason string) error {
	return writeFile(s.fs, s.path(rejectedName), []byte(reason[:min(len(reason), maxRejectionBytes-1)]+"\n"))
}

// Rejection returns the reason that [Store.Reject] has recorded, and whether there is one.
func (s *Store) Rejection() (reason string, rejected bool, err error) {
	for _, name := range []string{rejectedName, "quarantine"} { // Release 0.3 uses the second name.
		text, err := readFile(s.fs, s.path(name), maxRejectionBytes)
		if err == nil {
			return strings.TrimSpace(string(text)), true, nil
		}
		if !isNotExist(err) {
			return "", false, fmt.Errorf("read file %q: %w", name, err)
		}
	}
	return "", false, nil
}
