package setup

import (
	"crypto/x509"
	"encoding/pem"
	"strings"
	"time"
)

// keepsCertificate reports whether the machine's certificate stays in place of the directory's.
//
// It stays if it was issued later and no installation put it there, as after a renewal by certbot.
// The end of a certificate does not decide: a wrong one, or one whose key has leaked, may last longer
// than its replacement. But if one of the two has expired, the one that lasts longer wins.
func (m *Machine) keepsCertificate(d *directory, past record) bool {
	name, ok := strings.CutPrefix(d.config.ListenCert, etcDir)
	if !ok {
		return false
	}

	text, _ := readText(m.path(name)) // a missing or damaged certificate is not worth keeping
	have, want := leafOf(text), leafOf(d.files[name])
	if have == nil || want == nil {
		return false
	}

	now := time.Now()
	switch {
	case now.After(want.NotAfter) && have.NotAfter.After(want.NotAfter):
		return true
	case now.After(have.NotAfter) && want.NotAfter.After(have.NotAfter):
		return false
	}
	return have.NotBefore.After(want.NotBefore) && !past.isLast(name, text)
}

// leafOf returns the first certificate in a PEM text, or nil.
func leafOf(text string) *x509.Certificate {
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			return cert
		}
	}
	return nil
}
