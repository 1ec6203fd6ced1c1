apiVersion: v1
kind: Secret
metadata:
    name: db
stringData:
    password: ENC[AES256_GCM,data:Up7s1TBW8Q==,iv:a/km3+fmqVzC73Pze/tpQR/ApbE/1rFDYrUakqZ2EtE=,tag:l2fPj6y6eLUjpVx4mTFjWg==,type:str]
sops:
    age:
        - enc: |
            -----BEGIN AGE ENCRYPTED FILE-----
            YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IFgyNTUxOSBiWFA3Y3EwY2xvWUNuMmJK
            bEN2akxGK1Y1WGFRYnM0QlltbU5rRVRIUzBzClpmek1VcnhMKzE1eUUwbVJWNHlN
            S2xSTXI0VFFJd2dYdkVXaVArZkV5b00KLS0tIG1Uc2ZLaEdodTBHaXNwZkp0YWtJ
            bFFZZVpyTGwxVHhsU2FCUmxnTG90VVUK8zHrcUSYmbovNN9OTJShiNZrdVez0xYQ
            3MCfEPn/lpFPbJoYLXiHoVRfceHHWkjiaYDSOtVP/qZoDC2c1CENJA==
            -----END AGE ENCRYPTED FILE-----
          recipient: age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj
    encrypted_regex: ^stringData$
    lastmodified: "2026-12-27T11:59:55Z"
    mac: ENC[AES256_GCM,data:ZVHr9G/EAJhtut+HpksIJ3k2EdBziV9DAqCIrySrDR8BWj5l8H/sQPOgEYI8wrs1Cm3Gn5sVFu/UGlIKHLK1ZkCS0WfVsNqvPAssLyfFvXPXqxPzUYZgK6UyF5FlcqDENVnYRJIk/uSPSMkRUINh36nrDNttwf+LwqDlwwdhAnQ=,iv:pIF7a+ydjX2Z4EAuF4rfrFei78qCkp8A4QoZw6fLoyU=,tag:cRLSVJ5wGoJcOG+BSYmBsQ==,type:str]
    version: 3.13.1
