airGapped: true
persistence: {existingClaim: windlass-agent}
networkPolicy: {restrictEgress: true}
