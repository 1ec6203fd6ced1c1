package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"time"
)

// Writes root.pem, its revocation list crl.pem, and NAME.pem with certificate and key for each client. Returns the
// server's certificate.
func writeCertificates(folder string) tls.Certificate {
	yesterday, tomorrow := time.Now().Add(-24*time.Hour), time.Now().Add(24*time.Hour)
	write := func(name string, blocks ...*pem.Block) {
		var text []byte
		for _, block := range blocks {
			text = append(text, pem.EncodeToMemory(block)...)
		}
		check(os.WriteFile(filepath.Join(folder, name+".pem"), text, 0o600))
	}
	issue := func(name string, until time.Time, by *tls.Certificate) *tls.Certificate {
		key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
		template := &x509.Certificate{
			Subject:   pkix.Name{CommonName: name, Organization: []string{"on-call"}},
			NotBefore: yesterday, NotAfter: until, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
			BasicConstraintsValid: true, IsCA: by == nil,
		}
		if by == nil {
			template.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageCRLSign
			by = &tls.Certificate{Leaf: template, PrivateKey: key}
		}
		der := must(x509.CreateCertificate(rand.Reader, template, by.Leaf, key.Public(), by.PrivateKey))
		blocks := []*pem.Block{{Type: "CERTIFICATE", Bytes: der}}
		if !template.IsCA {
			blocks = append(blocks, &pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))})
		}
		write(name, blocks...)
		return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: must(x509.ParseCertificate(der))}
	}
	root := issue("root", tomorrow, nil)
	issue("carol", tomorrow, root)
	issue("admin", tomorrow, root)
	issue("expired", yesterday.Add(time.Hour), root)
	issue("stranger", tomorrow, issue("other-root", tomorrow, nil))
	revoked := x509.RevocationListEntry{SerialNumber: issue("revoked", tomorrow, root).Leaf.SerialNumber, RevocationTime: yesterday}
	list := &x509.RevocationList{
		Number: big.NewInt(1), ThisUpdate: yesterday, NextUpdate: tomorrow,
		RevokedCertificateEntries: []x509.RevocationListEntry{revoked},
	}
	der := must(x509.CreateRevocationList(rand.Reader, list, root.Leaf, root.PrivateKey.(*ecdsa.PrivateKey)))
	write("crl", &pem.Block{Type: "X509 CRL", Bytes: der})
	return *issue("provider", tomorrow, root)
}
