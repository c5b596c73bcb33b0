package credential

import (
	"cmp"
	"crypto/tls"
	"os"

	"modmirror/mirror/base/textfile"
)

// KeyPair is [tls.X509KeyPair] that also reads PEM with a byte-order mark or in UTF-16, as programs
// on Windows write it.
func KeyPair(cert, key []byte) (tls.Certificate, error) {
	return tls.X509KeyPair(DecodePEM(cert), DecodePEM(key))
}

// LoadKeyPair is [KeyPair] for two files.
func LoadKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, errCert := os.ReadFile(certFile)
	key, errKey := os.ReadFile(keyFile)
	if err := cmp.Or(errCert, errKey); err != nil {
		return tls.Certificate{}, err
	}
	return KeyPair(cert, key)
}

// DecodePEM returns the text of a PEM file in UTF-8.
func DecodePEM(pem []byte) []byte {
	text, err := textfile.Decode(pem)
	if err != nil { // the text between the blocks may have any encoding
		return pem
	}
	return []byte(text)
}
