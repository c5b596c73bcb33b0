package egress

import (
	"crypto/x509"
	"errors"
	"runtime"
)

// CertificateAdvice tells a user what to do about a server's certificate that has failed
// verification with err.
func CertificateAdvice(err error) string {
	if errors.As(err, new(x509.HostnameError)) || errors.As(err, new(x509.CertificateInvalidError)) {
		return "check this machine's clock and the host name; if both are correct, the server needs a new certificate"
	}

	// The binary ignores SSL_CERT_FILE on Windows and macOS.
	switch runtime.GOOS {
	case "windows":
		return `import the CA certificate into "Trusted Root Certification Authorities" in the Windows certificate store`
	case "darwin":
		return "add the CA certificate to the system keychain, and mark it as trusted"
	}
	return "install the CA certificate (package ca-certificates, or your company's), or set SSL_CERT_FILE"
}
