package layout

import (
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// standardPackages lists the importable packages of the standard library.
var standardPackages = strings.Fields(`
	archive/tar archive/zip bufio builtin bytes cmp compress/bzip2 compress/flate compress/gzip compress/lzw
	compress/zlib container/heap container/list container/ring context crypto crypto/aes crypto/cipher crypto/des
	crypto/dsa crypto/ecdh crypto/ecdsa crypto/ed25519 crypto/elliptic crypto/fips140 crypto/hkdf crypto/hmac
	crypto/hpke crypto/md5 crypto/mldsa crypto/mlkem crypto/mlkem/mlkemtest crypto/pbkdf2 crypto/rand crypto/rc4
	crypto/rsa crypto/sha1 crypto/sha256 crypto/sha3 crypto/sha512 crypto/subtle crypto/tls crypto/x509
	crypto/x509/pkix database/sql database/sql/driver debug/buildinfo debug/dwarf debug/elf debug/gosym debug/macho
	debug/pe debug/plan9obj embed encoding encoding/ascii85 encoding/asn1 encoding/base32 encoding/base64
	encoding/binary encoding/csv encoding/gob encoding/hex encoding/json encoding/json/jsontext encoding/json/v2
	encoding/pem encoding/xml errors expvar flag fmt go/ast go/build go/build/constraint go/constant go/doc
	go/doc/comment go/format go/importer go/parser go/printer go/scanner go/token go/types go/version hash
	hash/adler32 hash/crc32 hash/crc64 hash/fnv hash/maphash html html/template image image/color
	image/color/palette image/draw image/gif image/jpeg image/png index/suffixarray io io/fs io/ioutil iter log
	log/slog log/syslog maps math math/big math/bits math/cmplx math/rand math/rand/v2 mime mime/multipart
	mime/quotedprintable net net/http net/http/cgi net/http/cookiejar net/http/fcgi net/http/httptest
	net/http/httptrace net/http/httputil net/http/pprof net/mail net/netip net/rpc net/rpc/jsonrpc net/smtp
	net/textproto net/url os os/exec os/signal os/user path path/filepath plugin reflect regexp regexp/syntax
	runtime runtime/cgo runtime/coverage runtime/debug runtime/metrics runtime/pprof runtime/race runtime/secret
	runtime/trace slices sort strconv strings structs sync sync/atomic syscall syscall/js testing testing/cryptotest
	testing/fstest testing/iotest testing/quick testing/slogtest testing/synctest text/scanner text/tabwriter
	text/template text/template/parse time time/tzdata unicode unicode/utf16 unicode/utf8 unique unsafe uuid weak`)

// IsStandard reports whether an import path begins with a directory of the standard library. That
// includes the packages that a newer Go adds there.
func IsStandard(importPath string) bool {
	top, _, _ := strings.Cut(importPath, "/")
	return slices.ContainsFunc(standardPackages, func(p string) bool {
		dir, _, _ := strings.Cut(p, "/")
		return dir == top
	})
}

// RedirectToStandard redirects to pkg.go.dev if importPath is a known package of the standard
// library, and reports whether it did. The browser keeps the anchor.
//
// The user cannot review a redirect, so only exact names qualify. For example, database/billing
// could be a package of a private main module.
func RedirectToStandard(w http.ResponseWriter, importPath string) bool {
	if !slices.Contains(standardPackages, importPath) {
		return false
	}

	setCommonHeaders(w)
	w.Header().Set("Referrer-Policy", "no-referrer")
	w.Header().Set("Location", OutsideURL(importPath))
	w.WriteHeader(http.StatusSeeOther)
	return true
}

// outsidePath matches paths that are safe to put in a link to an external site. It allows no dot
// before the "@". Every module path contains a dot, so the name of a private module cannot match
// and leak to that site.
var outsidePath = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[\w/-]{1,100}(@[\w.]{1,20}[\w/]{0,100})?$`)
})

// OutsideURL returns the pkg.go.dev URL for a path that belongs to no module, such as "net/http".
// For other paths it returns "".
func OutsideURL(path string) string {
	top, _, _ := strings.Cut(strings.Replace(path, "@", "/", 1), "/")
	isKnown := IsStandard(top) || slices.Contains([]string{"std", "cmd", "vuln"}, top)
	if !isKnown || !outsidePath().MatchString(path) {
		return ""
	}
	return "https://pkg.go.dev/" + path
}
