package: shop
output: shop/client.go
generate:
  models: true
  client: true
compatibility:
  always-prefix-enum-values: true
output-options:
  nullable-type: true
