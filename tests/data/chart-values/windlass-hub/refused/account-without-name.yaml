# error: Set serviceAccount.name
serviceAccount: {create: false}
