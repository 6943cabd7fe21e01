package uploads

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/storage/entity"
)

// tail lists the objects that hold the bytes after an upload's last full part, in order. Each is at
// least twice as large as the next. A tail therefore has few objects, and the number of times that
// a byte is copied is logarithmic in the size of a part.
type tail []tailObject

type tailObject struct {
	name string
	size uint64 // in bytes
}

// parseTail decodes [entity.Upload.Tail]; see docs/format/state.md.
func parseTail(u *entity.Upload) (tail, error) {
	if u.Tail == "" {
		return nil, nil
	}
	fields := strings.Split(u.Tail, " ")
	t := tail{{name: fields[0], size: u.Offset - uint64(u.Parts)*partSize(u.Length)}}
	for _, field := range fields[1:] {
		digits, suffix, _ := strings.Cut(field, ":")
		size, err := strconv.ParseUint(digits, 10, 64)
		if err != nil || size >= t[0].size {
			return nil, fmt.Errorf("invalid tail %q of object %s", u.Tail, u.Object)
		}
		t[0].size -= size
		t = append(t, tailObject{name: entity.TailPrefix(u.Object) + suffix, size: size})
	}
	return t, nil
}

// encode returns the [entity.Upload.Tail] of an upload to the given object.
func (t tail) encode(object string) string {
	if len(t) == 0 {
		return ""
	}
	fields := []string{t[0].name}
	for _, o := range t[1:] {
		fields = append(fields, fmt.Sprintf("%d:%s", o.size, strings.TrimPrefix(o.name, entity.TailPrefix(object))))
	}
	return strings.Join(fields, " ")
}

func (t tail) size() (total uint64) {
	for _, o := range t {
		total += o.size
	}
	return total
}

// splitFor returns the objects that remain when size bytes are appended, and the following ones,
// which must be joined with those bytes.
func (t tail) splitFor(size uint64) (kept, joined tail) {
	n := len(t)
	for n > 0 && t[n-1].size < 2*size {
		n--
		size += t[n].size
	}
	return t[:n], t[n:]
}
