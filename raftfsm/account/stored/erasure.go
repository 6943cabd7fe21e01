package stored

import (
	"fmt"

	"github.com/trellisdb/trellis/storage/entity"
)

// ErasureRecord returns the name of the record that exists until the devices and activities of a
// deleted user have been erased.
func ErasureRecord(user entity.End) string {
	return fmt.Sprintf("erasure/%d/%d", user.Collection, user.Seq)
}
