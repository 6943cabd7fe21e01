package wire

// HasQueryParams reports whether the query string has any parameters other than credentials and the
// JSONP callback.
func (r *Request) HasQueryParams() bool {
	for _, p := range r.params() {
		if !isSecretParam(p.name) && p.name != "callback" {
			return true
		}
	}
	return false
}
