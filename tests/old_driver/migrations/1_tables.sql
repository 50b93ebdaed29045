CREATE TABLE customers (id bigint PRIMARY KEY, address text NOT NULL);
CREATE TABLE orders (
    id bigint AUTO_INCREMENT PRIMARY KEY, customer bigint NOT NULL, cents bigint NOT NULL,
    booked_at datetime(6) NOT NULL, invoice varchar(36),
    INDEX (invoice, customer, booked_at));
CREATE TABLE invoices (id varchar(36) PRIMARY KEY, address text NOT NULL, cents bigint NOT NULL);
INSERT INTO customers VALUES (7, 'Elm Street');
