package credential

import (
	"crypto/tls"
	"os"

	"modmirror/mirror/base/textfile"
)

// KeyPair is like [tls.X509KeyPair], but also accepts UTF-16 and a byte-order mark, which Windows
// programs often write.
func KeyPair(cert, key []byte) (tls.Certificate, error) {
	return tls.X509KeyPair(DecodePEM(cert), DecodePEM(key))
}

// LoadKeyPair is like [KeyPair], but reads the certificate and the key from files.
func LoadKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := os.ReadFile(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := os.ReadFile(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return KeyPair(cert, key)
}

// DecodePEM returns the text of a PEM file in UTF-8.
func DecodePEM(pem []byte) []byte {
	text, err := textfile.Decode(pem)
	if err != nil {
		// The file may still be valid PEM, which allows any bytes between its blocks.
		return pem
	}
	return []byte(text)
}
