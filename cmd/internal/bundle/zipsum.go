package bundle

import (
	"encoding/json"
	"fmt"

	"modmirror/mirror/artifact"
)

// The record of a private version needs the hash of its zip. If a bundle has only the go.mod, the
// info has that hash. A file of its own would make earlier releases refuse the whole bundle.
//
//	{"Version":"v1.0.0","Time":"2030-01-31T18:00:00Z","Sum":"h1:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU="}

// InfoWithSum returns an info that also has the go.sum hash of the zip.
func InfoWithSum(info artifact.RevInfo, zipSum string) []byte {
	b := info.JSON()
	return fmt.Appendf(b[:len(b)-1], `,"Sum":%q}`, zipSum)
}

// SumIn returns the hash in a result of InfoWithSum, or "".
func SumIn(info []byte) string {
	var fields struct{ Sum string }
	_ = json.Unmarshal(info, &fields) // the import then reports the missing zip
	return fields.Sum
}
