package routes_test

import (
	"strings"
)

// arrayOf returns a JSON array with n copies of a value.
func arrayOf(n int, value string) string { return "[" + strings.Repeat(value+",", n-1) + value + "]" }

// cubeIndexes returns collection settings that declare 16 composite indexes. An entity whose JSON
// body is the constant named cube has 1,000 entries in each index.
func cubeIndexes() string {
	var indexes []string
	for i := range 16 {
		key := func(name string, bit int) string { return `"` + name + []string{"", " desc"}[i>>bit&1] + `"` }
		indexes = append(indexes, "["+key("a", 0)+","+key("b", 1)+","+key("c", 2)+","+key("d", 3)+"]")
	}
	return `{"indexes":[` + strings.Join(indexes, ",") + `]}`
}

const cube = `{"a":[0,1,2,3,4,5,6,7,8,9],"b":[0,1,2,3,4,5,6,7,8,9],"c":[0,1,2,3,4,5,6,7,8,9],"d":1}`
