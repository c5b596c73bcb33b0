package credential

import (
	"crypto/tls"

	"modmirror/mirror/base/textfile"
)

// LoadKeyPair is like [tls.LoadX509KeyPair], but reads the files with [textfile.Read].
func LoadKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := textfile.Read(certFile, textfile.MaxSize)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := textfile.Read(keyFile, textfile.MaxSize)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}
