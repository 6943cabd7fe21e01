package storage

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Calls returns the positions of at most limit calls in the given state that follow the position
// after, earliest first. Pass the zero position for the first page. It reads no call records,
// because they can be large; use [tables.Calls].
func Calls(v *View, app entity.AppID, state entity.CallState, after entity.CallPosition, limit int) (list []entity.CallPosition, more bool, err error) {
	err = tables.Scan(v, tables.CallOrder.In(app).Of(state), after, func(at entity.CallPosition, _ struct{}) (bool, error) {
		if at == after {
			return true, nil
		}
		more = len(list) >= limit
		if !more {
			list = append(list, at)
		}
		return !more, nil
	})
	return list, more, err
}
