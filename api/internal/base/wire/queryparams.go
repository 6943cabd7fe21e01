package wire

// EachQueryName calls yield with the name of each parameter in the query string, including
// duplicates, until it returns false. Unlike [Request.QueryNames], it does not allocate.
func (r *Request) EachQueryName(yield func(name string) bool) {
	for _, p := range r.params() {
		if !yield(p.name) {
			return
		}
	}
}
