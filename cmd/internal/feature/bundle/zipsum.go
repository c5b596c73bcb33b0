package bundle

import (
	"encoding/json"
	"fmt"

	"modmirror/mirror/artifact"
)

// To import a private version, a mirror needs the hash of its zip. If the bundle omits the zip, the
// hash travels as an extra field of the .info file. It cannot be a separate file, because earlier
// releases reject a bundle that contains an unknown file name.
//
//	{"Version":"v1.0.0","Time":"2030-01-31T18:00:00Z","Sum":"h1:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU="}

// InfoWithSum encodes a .info file with an extra field for the zip's go.sum hash.
func InfoWithSum(info artifact.RevInfo, zipSum string) []byte {
	b := info.JSON()
	return fmt.Appendf(b[:len(b)-1], `,"Sum":%q}`, zipSum)
}

// SumIn returns the hash that [InfoWithSum] added to a .info file, or "" if there is none.
func SumIn(info []byte) string {
	var fields struct{ Sum string }
	// A malformed info yields no hash, which the import reports as a missing zip.
	_ = json.Unmarshal(info, &fields)
	return fields.Sum
}
