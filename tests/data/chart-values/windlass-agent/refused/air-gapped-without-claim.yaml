# error: airGapped needs persistence.existingClaim
airGapped: true
