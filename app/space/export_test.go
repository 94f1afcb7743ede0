package space

var DescribeLoss = describeLoss
